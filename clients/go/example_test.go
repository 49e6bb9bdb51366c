package coterie_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	coterie "example.com/coterie.git/clients/go"
)

func ExampleClient_Lead() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	client := coterie.Client{EndsWithProcess: true}
	err := client.Lead(ctx, "scheduler", func(ctx context.Context, work coterie.Work) error {
		fmt.Println("may act:", work.Check() == nil)
		stop() // A program calls this on SIGTERM.
		fmt.Println("may act:", work.Check() == nil)
		return nil
	})
	fmt.Println("error:", err)
	// Output:
	// may act: true
	// may act: false
	// error: <nil>
}

func ExampleClient_OwnShards() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	var client coterie.Client
	var started atomic.Int32
	err := client.OwnShards(ctx, "jobs", 3, func(ctx context.Context, work coterie.Work) error {
		fmt.Println("owning shard", work.Shard)
		if started.Add(1) == 3 {
			stop()
		}
		<-ctx.Done()
		return nil
	})
	if err != nil {
		log.Panic(err)
	}
	// Unordered output:
	// owning shard 0
	// owning shard 1
	// owning shard 2
}

func ExampleClient_Leader() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	var client coterie.Client
	go client.Lead(ctx, "reports", func(ctx context.Context, _ coterie.Work) error {
		<-ctx.Done()
		return nil
	})
	for ; ; time.Sleep(10 * time.Millisecond) {
		leader, err := client.Leader(ctx, "reports")
		if err != nil {
			log.Panic(err)
		} else if leader != nil {
			fmt.Println(leader.Name, "leads")
			break
		}
	}
	// Output: web-1 leads
}

func ExampleClient_WatchLeader() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	var client coterie.Client
	err := client.WatchLeader(ctx, "backups", func(leader *coterie.Holder) {
		if leader == nil {
			fmt.Println("nobody leads")
			go client.Lead(ctx, "backups", idle)
		} else {
			fmt.Println(leader.Name, "leads")
			stop()
		}
	})
	if err != nil {
		log.Panic(err)
	}
	// Output:
	// nobody leads
	// web-1 leads
}

func ExampleClient_WatchOwners() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	var client coterie.Client
	go client.OwnShards(ctx, "mail", 2, idle)
	err := client.WatchOwners(ctx, "mail", func(owners []*coterie.Holder) {
		if len(owners) == 2 && owners[1] != nil {
			fmt.Println(owners[1].Name, "owns shard 1")
			stop()
		}
	})
	if err != nil {
		log.Panic(err)
	}
	// Output: web-1 owns shard 1
}

func idle(ctx context.Context, _ coterie.Work) error {
	<-ctx.Done()
	return nil
}

func ExampleClient_Owner() {
	var client coterie.Client
	owner, err := client.Owner(context.Background(), "idle-group", "customer-17")
	fmt.Println(owner, err)
	// Output: <nil> <nil>
}

func ExampleClient_Register() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	var client coterie.Client
	go client.Register(ctx, coterie.Registration{Service: "web", Address: "10.0.0.7", Port: 8000})

	err := client.Watch(ctx, "web", func(instances []coterie.Instance) {
		for _, instance := range instances {
			fmt.Println("an instance is at", instance.Address, "on", instance.MemberTags["name"])
			stop()
		}
	})
	if err != nil {
		log.Panic(err)
	}
	// Output: an instance is at 10.0.0.7:8000 on web-1
}

func ExampleError() {
	var client coterie.Client
	err := client.Lead(context.Background(), "no spaces", func(context.Context, coterie.Work) error { return nil })
	var rejection *coterie.Error
	fmt.Println(errors.As(err, &rejection) && rejection.Status == 400)
	// Output: true
}
