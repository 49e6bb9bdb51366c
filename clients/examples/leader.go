// Leader election through the HTTP API of a local peer. The leader writes to coterie/examples/fenced_store.rs.
// Usage: go run leader.go /run/coterie/peer.sock STORE_ADDRESS
// or: [PEER_TOKEN=secret] go run leader.go http://127.0.0.1:8080 STORE_ADDRESS
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

var transport = &http.Transport{ResponseHeaderTimeout: 2 * time.Second}
var client = http.Client{Transport: transport}
var peerURL, declaration string

// send makes a request. If that fails, it logs the cause and returns an empty body.
func send(method, path string) io.ReadCloser {
	request, err := http.NewRequest(method, peerURL+path, nil)
	if err != nil {
		log.Fatal(err)
	}
	if token := os.Getenv("PEER_TOKEN"); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := client.Do(request)
	if err != nil {
		log.Print(err)
		return http.NoBody
	} else if response.StatusCode >= 300 {
		defer response.Body.Close()
		problem, _ := io.ReadAll(response.Body)
		log.Printf("%s", problem)
		return http.NoBody
	}
	return response.Body
}

// write is one step of the work. The token lets the store reject it if it arrives late.
func write(token uint64) {
	store, err := net.DialTimeout("tcp", os.Args[2], time.Second)
	if err != nil {
		log.Print(err)
		return
	}
	defer store.Close()
	store.SetDeadline(time.Now().Add(time.Second))
	fmt.Fprintf(store, "%d by Go %d\n", token, os.Getpid())
	io.Copy(os.Stdout, store)
}

type event struct {
	Event, Candidate, Reason string
	Token                    uint64
}

// read returns the lines of a stream. The channel closes when the stream ends.
func read(ctx context.Context, stream io.Reader) <-chan event {
	lines := make(chan event)
	go func() {
		defer close(lines)
		for decoder := json.NewDecoder(stream); ; {
			var line event
			if decoder.Decode(&line) != nil {
				return
			}
			select {
			case lines <- line:
			case <-ctx.Done():
				return
			}
		}
	}()
	return lines
}

// campaign runs one candidate until it ends or ctx is done, and returns the cause.
func campaign(ctx context.Context) string {
	stream := send("POST", "/v1/elections/writer/candidates"+declaration)
	defer stream.Close()
	var candidate string
	var deadline atomic.Pointer[time.Time]
	var worker sync.WaitGroup
	work, stop := context.WithCancel(ctx)
	defer func() {
		stop()
		worker.Wait() // The successor starts as soon as the candidate is deleted.
		if candidate != "" {
			send("DELETE", candidate).Close()
		}
	}()
	for lines := read(work, stream); ; {
		var line event
		select {
		case line = <-lines:
		case <-ctx.Done():
			return "stopped"
		}
		switch line.Event {
		case "":
			return "no stream from the peer"
		case "waiting":
			candidate = "/v1/candidates/" + line.Candidate
			fmt.Println("waiting")
		case "heartbeat":
			asked := time.Now() // Before the request, because the answer may be delayed.
			answer := send("POST", candidate+"/renew")
			var renewal struct{ Valid_ms time.Duration }
			err := json.NewDecoder(answer).Decode(&renewal)
			answer.Close()
			if err != nil {
				return "the renewal failed"
			}
			until := asked.Add(renewal.Valid_ms * time.Millisecond)
			deadline.Store(&until)
		case "leading":
			fmt.Println("leading with token", line.Token)
			worker.Add(1)
			go func() { // A panic in the work ends the process. The broken stream reports the failure.
				defer worker.Done()
				for ; work.Err() == nil; time.Sleep(100 * time.Millisecond) {
					// The monotonic clock stops while the host is suspended. Round(0) selects the wall clock.
					if now, until := time.Now(), deadline.Load(); until != nil && now.Before(*until) && now.Round(0).Before(*until) {
						write(line.Token)
					}
				}
			}()
		case "release", "lost":
			return line.Event + " " + line.Reason
		}
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: leader PEER_SOCKET|PEER_URL STORE_ADDRESS")
	}
	if peerURL = os.Args[1]; !strings.Contains(peerURL, "://") {
		peerURL = "http://localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", os.Args[1])
		}
		// After a crash, the peer then hands over at once. Remove this if the work can outlive this process, as in a child.
		declaration = fmt.Sprint("?ends_with_pid=", os.Getpid())
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process at once.
	for ctx.Err() == nil {
		fmt.Println("ended:", campaign(ctx))
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}
