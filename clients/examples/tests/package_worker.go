// A program for the tests of the Go package. package_worker.mjs does the same, and test_packages.py describes both.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	coterie "example.com/coterie.git/clients/go"
)

func control(name string) string { return fmt.Sprint(name, "-", os.Getpid()) }

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func hangs(shard int) bool {
	return exists(control("hang")) || exists(control(fmt.Sprint("hang-", shard)))
}

func write(store string, token uint64) {
	connection, err := net.DialTimeout("tcp", store, time.Second)
	if err != nil {
		return
	}
	defer connection.Close()
	_ = connection.SetDeadline(time.Now().Add(time.Second))
	fmt.Fprintf(connection, "%d by Go %d\n", token, os.Getpid())
	_, _ = io.Copy(io.Discard, connection)
}

func work(ctx context.Context, work coterie.Work) error {
	fmt.Println("started", work.Shard, work.Token)
	defer fmt.Println("returned", work.Shard)
	if exists(control("return")) {
		return nil
	}
	for work.Check() == nil {
		write(os.Args[3+work.Shard], work.Token)
		if hangs(work.Shard) {
			fmt.Println("hanging", work.Shard)
			stop := context.AfterFunc(ctx, func() { fmt.Println("cancelled", work.Shard, context.Cause(ctx)) })
			for hangs(work.Shard) {
				time.Sleep(10 * time.Millisecond)
			}
			stop()
			fmt.Println("checked", work.Check())
		}
		if exists(control(fmt.Sprint("fail-", work.Shard))) {
			return errors.New("broken")
		} else if exists(control(fmt.Sprint("panic-", work.Shard))) {
			panic("broken")
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
	return work.Check()
}

func run(ctx context.Context, client *coterie.Client) error {
	switch os.Args[1] {
	case "leader":
		return client.Lead(ctx, "writer", work)
	case "shards":
		return client.OwnShards(ctx, "writers", len(os.Args)-3, work)
	case "register":
		health := func(context.Context) error {
			if exists(control("hang")) {
				time.Sleep(time.Hour)
			}
			if exists(control("fail-0")) {
				return errors.New("broken")
			}
			return nil
		}
		tags, metadata := []string{"v2"}, map[string]string{"k": "v"}
		instance := coterie.Registration{Service: "web", Address: os.Args[3], Port: 80, Tags: tags, Metadata: metadata, Health: health}
		return client.Register(ctx, instance)
	case "serve":
		// The first instance accepts no connection.
		go client.Register(ctx, coterie.Registration{Service: "deaf", Port: 8001})
		listener, err := net.Listen("tcp", ":8000")
		if err != nil {
			return err
		}
		defer listener.Close()
		return client.Register(ctx, coterie.Registration{Service: "web", Port: 8000})
	case "watch":
		return client.Watch(ctx, "web", func(instances []coterie.Instance) {
			var texts []string
			for _, it := range instances {
				texts = append(texts, fmt.Sprint(it.ID, " ", it.Address, " ", it.Tags[0], " ", it.Metadata["k"]))
			}
			fmt.Printf("instances [%s]\n", strings.Join(texts, ","))
		})
	}
	leader, err := client.Leader(ctx, "writer")
	owner, ownerErr := client.Owner(ctx, "writers", os.Args[3])
	for _, holder := range []*coterie.Holder{leader, owner} {
		if holder == nil {
			fmt.Println("none")
		} else {
			fmt.Println(holder.Name, holder.Token, holder.Program.Name, holder.Program.Address)
		}
	}
	return errors.Join(err, ownerErr)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	fmt.Println("waiting")
	if err := run(ctx, &coterie.Client{Peer: os.Args[2], Token: os.Getenv("PEER_TOKEN"), Address: ":8080", EndsWithProcess: true}); err != nil {
		log.Fatal(err)
	}
}
