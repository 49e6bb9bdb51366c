//go:build go1.25

// The module's Go version selects the old timers, which synctest does not support.
//go:debug asynctimerchan=0

package coterie

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// These tests run on the simulated clock of synctest, which also fails a test that leaves a goroutine behind.
const (
	answerTime     = 50 * time.Millisecond
	withdrawalTime = 300 * time.Millisecond
)

var streamLines = []string{
	`{"event":"waiting","candidate":"a"}`,
	`{"event":"heartbeat"}`,
	`{"event":"leading","token":1,"shard":0}`,
	`{"event":"leading","token":1,"shard":1}`,
	`{"event":"heartbeat"}`,
	`{"event":"release","token":1,"shard":0}`,
	`{"event":"heartbeat"}`,
	`{"event":"leading","token":2,"shard":0}`,
	`{"event":"heartbeat"}`,
	`{"event":"heartbeat"}`,
	`{"event":"lost","reason":"expired"}`,
}

// variant is the behaviour of the peer and of the caller's functions in one run.
type variant struct {
	// lineInterval is the pause before each line of a stream.
	lineInterval time.Duration
	// stopTime is how long a function takes to return.
	stopTime time.Duration
	// After the cancellation, the peer continues no other answer than the withdrawal's, or not even that one.
	hangs, withdrawalHangs bool
	// restarts ends a new candidate's stream without a loss. The resumed stream has the other lines.
	restarts bool
}

// scriptedPeer counts the points of an exchange, and cancels the caller's context at one of them.
type scriptedPeer struct {
	variant
	cancelAt int
	cancel   context.CancelFunc
	// connections makes the peer a listener in memory, because a socket would stop the simulated clock.
	connections chan net.Conn

	mutex                                sync.Mutex
	points, attempts, running, withdrawn int
	// settled is the time of the cancellation or of the last return of a function, whichever is later.
	settled time.Time
	// owesWithdrawal is true from the start of a function, or from a report, until a withdrawal arrives while none runs.
	owesWithdrawal bool
}

func (p *scriptedPeer) Accept() (net.Conn, error) {
	if connection, isOpen := <-p.connections; isOpen {
		return connection, nil
	}
	return nil, net.ErrClosed
}

func (p *scriptedPeer) Close() error   { close(p.connections); return nil }
func (p *scriptedPeer) Addr() net.Addr { return &net.UnixAddr{} }

func (p *scriptedPeer) update(change func()) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	change()
}

// pass counts a point, and reports whether the context has ended.
func (p *scriptedPeer) pass() (hasEnded bool) {
	p.update(func() {
		if p.points++; p.points == p.cancelAt {
			p.settled = time.Now()
			p.cancel()
		}
		hasEnded = p.points >= p.cancelAt
	})
	return hasEnded
}

// send writes the text in two halves, with a point before each.
func (p *scriptedPeer) send(w http.ResponseWriter, r *http.Request, text string) {
	for _, half := range []string{text[:len(text)/2], text[len(text)/2:]} {
		if p.pass() && p.hangs {
			<-r.Context().Done()
		}
		_, _ = io.WriteString(w, half)
		w.(http.Flusher).Flush()
	}
}

func (p *scriptedPeer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	if r.Method == "DELETE" {
		p.update(func() { p.withdrawn, p.owesWithdrawal = p.withdrawn+1, p.running > 0 })
		if p.pass() && p.withdrawalHangs {
			<-r.Context().Done()
		}
		sleep(r.Context(), withdrawalTime)
		return
	}
	sleep(r.Context(), answerTime)
	isFirst := false
	if r.Method == "PUT" {
		p.update(func() { p.owesWithdrawal = true })
	} else if !strings.HasPrefix(r.URL.Path, "/v1/candidates/") {
		p.update(func() { p.attempts++; isFirst = p.attempts == 1 })
	}
	switch {
	case isFirst:
		w.WriteHeader(http.StatusServiceUnavailable)
		p.send(w, r, `{"detail":"not ready"}`)
	case strings.HasSuffix(r.URL.Path, "/candidates"):
		lines := streamLines
		if r.URL.Query().Has("resume") {
			lines = append(lines[:1:1], lines[4:]...)
		} else if p.restarts {
			lines = lines[:4]
		}
		for _, text := range lines {
			sleep(r.Context(), p.lineInterval)
			p.send(w, r, text+"\n")
		}
	case r.URL.Path == "/v1/attachments":
		p.send(w, r, `{"event":"attached","id":"web","check":"a"}`+"\n")
		// The client makes two reports, and then the peer loses the instance.
		sleep(r.Context(), 5*defaultInstanceTTL/reportsPerTTL/2)
		p.update(func() { p.owesWithdrawal = p.owesWithdrawal && r.Context().Err() != nil })
	default:
		w.Header().Set("ETag", `"1"`)
		p.send(w, r, `{"valid_ms":60000}`)
	}
}

// function is a function of the caller. It returns some time after wait does.
func (p *scriptedPeer) function(wait func()) {
	p.update(func() { p.running++ })
	p.pass()
	wait()
	time.Sleep(p.stopTime)
	p.pass()
	p.update(func() { p.running, p.settled = p.running-1, time.Now() })
}

func (p *scriptedPeer) work(ctx context.Context, _ Work) error {
	p.update(func() { p.owesWithdrawal = true })
	p.function(func() { <-ctx.Done() })
	return nil
}

// repeat makes a single request until the context ends, and returns nil if the request then names that cause.
func repeat(ctx context.Context, request func() (*Holder, error)) error {
	for ctx.Err() == nil {
		_, _ = request()
	}
	if _, err := request(); !errors.Is(err, context.Canceled) {
		return fmt.Errorf("the request returned %v", err)
	}
	return nil
}

type call struct {
	// The call has repeated its whole exchange with the peer before this point.
	lastPoint int
	run       func(context.Context, *Client, *scriptedPeer) error
}

var calls = map[string]call{
	"Lead": {70, func(ctx context.Context, c *Client, p *scriptedPeer) error {
		return c.Lead(ctx, "e", p.work)
	}},
	"OwnShards": {70, func(ctx context.Context, c *Client, p *scriptedPeer) error {
		return c.OwnShards(ctx, "g", 2, p.work)
	}},
	"Register": {20, func(ctx context.Context, c *Client, p *scriptedPeer) error {
		return c.Register(ctx, Registration{Service: "web", Health: func(ctx context.Context) error {
			p.pass()
			sleep(ctx, answerTime)
			return nil
		}})
	}},
	"Watch": {12, func(ctx context.Context, c *Client, p *scriptedPeer) error {
		return c.Watch(ctx, "web", func([]Instance) { p.function(func() {}) })
	}},
	"WatchLeader": {12, func(ctx context.Context, c *Client, p *scriptedPeer) error {
		return c.WatchLeader(ctx, "e", func(*Holder) { p.function(func() {}) })
	}},
	"WatchOwners": {12, func(ctx context.Context, c *Client, p *scriptedPeer) error {
		return c.WatchOwners(ctx, "g", func([]*Holder) { p.function(func() {}) })
	}},
	"Leader": {8, func(ctx context.Context, c *Client, _ *scriptedPeer) error {
		return repeat(ctx, func() (*Holder, error) { return c.Leader(ctx, "e") })
	}},
	"Owner": {8, func(ctx context.Context, c *Client, _ *scriptedPeer) error {
		return repeat(ctx, func() (*Holder, error) { return c.Owner(ctx, "g", "key") })
	}},
}

func TestCancelledCallReturnsAfterItsFunctionsAndTheWithdrawal(t *testing.T) {
	var variants []variant
	for _, interval := range []time.Duration{0, 4 * answerTime} {
		for _, stop := range []time.Duration{0, 3 * answerTime} {
			for _, restarts := range []bool{false, true} {
				variants = append(variants, variant{interval, stop, false, false, restarts},
					variant{interval, stop, true, false, restarts}, variant{interval, stop, true, true, restarts})
			}
		}
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			for _, variant := range variants {
				for point := 1; point <= call.lastPoint; point++ {
					synctest.Test(t, func(t *testing.T) { cancelAt(t, point, variant, call) })
				}
			}
		})
	}
}

func cancelAt(t *testing.T, point int, variant variant, call call) {
	ctx, cancel := context.WithCancel(context.Background())
	peer := &scriptedPeer{variant: variant, cancelAt: point, cancel: cancel, connections: make(chan net.Conn, 16)}
	server := &http.Server{Handler: peer}
	go server.Serve(peer)
	client := &Client{Peer: "http://peer.invalid", Logger: slog.New(slog.DiscardHandler)}
	client.connect()
	client.transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		peer.connections <- far
		return near, nil
	}

	err := call.run(ctx, client, peer)
	peer.update(func() {
		var allowed time.Duration
		if peer.withdrawn > 0 && peer.withdrawalHangs {
			allowed = withdrawalTimeout
		} else if peer.withdrawn > 0 {
			allowed = withdrawalTime
		}
		if late := time.Since(peer.settled); err != nil || late > allowed || peer.running > 0 || peer.owesWithdrawal {
			t.Errorf("point %d of %+v: returned %v after %v, with %d running functions; withdrawal missing: %v",
				point, variant, err, late, peer.running, peer.owesWithdrawal)
		}
		if point == call.lastPoint && peer.attempts < 3 {
			t.Errorf("%+v: the points end within the first exchange", variant)
		}
	})
	synctest.Wait()
	_ = server.Close()
	synctest.Wait()
}
