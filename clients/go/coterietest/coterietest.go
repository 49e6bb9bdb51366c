// Package coterietest runs an application's function as a leader or as the owner of a shard, without a cluster.
//
// For a test with a real cluster, run `coterie up -- go test ./...`.
package coterietest

import (
	"context"
	"errors"
	"testing"
	"time"

	coterie "example.com/coterie.git/clients/go"
	"example.com/coterie.git/clients/go/internal/grant"
)

// Wait fails the test if the function has not returned within this time.
const returnTimeout = 10 * time.Second

// Run is one run of a function.
type Run struct {
	t                 testing.TB
	endWork, endAlive context.CancelCauseFunc
	returned          chan struct{}
	err               error
}

// Grant starts do in a goroutine, with the Token and the Shard of work. The work is lost when the test ends.
func Grant(t testing.TB, work coterie.Work, do coterie.Func) *Run {
	alive, endAlive := context.WithCancelCause(context.Background())
	working, endWork := context.WithCancelCause(alive)
	run := &Run{t: t, endWork: endWork, endAlive: endAlive, returned: make(chan struct{})}
	go func() {
		defer close(run.returned)
		err := do(working, grant.NewWork(work.Token, work.Shard, working, alive).(coterie.Work))
		isEnd := errors.Is(err, context.Canceled) || errors.Is(err, coterie.ErrReleased) || errors.Is(err, coterie.ErrLost)
		if working.Err() == nil || !isEnd {
			run.err = err
		}
	}()
	t.Cleanup(func() { run.Lose(); _ = run.Wait() })
	return run
}

// Release asks for the work, as a drain does. The function's context ends with [coterie.ErrReleased].
func (r *Run) Release() { r.endWork(coterie.ErrReleased) }

// Lose ends the work, as the end of a lease does. From then on, Check returns [coterie.ErrLost].
func (r *Run) Lose() { r.endAlive(coterie.ErrLost) }

// Wait returns the function's error, or nil if that only repeats why the work has ended. It fails the test if the
// function does not return within 10 s.
func (r *Run) Wait() error {
	r.t.Helper()
	select {
	case <-r.returned:
	case <-time.After(returnTimeout):
		r.t.Fatalf("the function has not returned within %v", returnTimeout)
	}
	return r.err
}
