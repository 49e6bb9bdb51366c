package coterie

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// A suspended host advances only the wall clock, and a clock that is set back hides the time on it.
func TestEitherClockEndsTheWork(t *testing.T) {
	for _, clock := range []string{"monotonic", "wall"} {
		for _, isChecked := range []bool{true, false} {
			start := systemClock()
			var hasJumped atomic.Bool
			ctx, cancel := context.WithCancelCause(context.Background())
			limit := &deadline{renew: func(time.Duration) {}, expire: func() { cancel(errExpired) }, clock: func() instant {
				now := start
				if hasJumped.Load() && clock == "wall" {
					now.wall = now.wall.Add(time.Hour)
				} else if hasJumped.Load() {
					now.monotonic, now.wall = now.monotonic.Add(time.Hour), now.wall.Add(-time.Hour)
				}
				return now
			}}
			limit.extend(start, time.Hour)
			limit.addRunning(1)
			work := Work{ctx: ctx, alive: workContext{ctx, limit}}
			if err := work.Check(); err != nil {
				t.Fatal(err)
			}
			hasJumped.Store(true)
			if isChecked && work.Check() != errExpired {
				t.Errorf("the check ignores the %s clock", clock)
			}
			select {
			case <-ctx.Done():
			case <-time.After(time.Minute):
				t.Errorf("the context ignores the %s clock", clock)
			}
		}
	}
}

func TestOnlyAPausedProcessAsksBeforeItGivesUp(t *testing.T) {
	for _, it := range []struct {
		step, granted time.Duration
		renewals      int32
		expected      error
	}{
		{8 * time.Second, time.Second, 1, nil},
		{8 * time.Second, 0, 1, errExpired},
		{pauseMin, time.Second, 0, errExpired},
	} {
		start := systemClock()
		var elapsed atomic.Int64
		var renewals atomic.Int32
		ctx, cancel := context.WithCancelCause(context.Background())
		limit := &deadline{expire: func() { cancel(errExpired) }, clock: func() instant {
			passed := time.Duration(elapsed.Load())
			return instant{start.monotonic.Add(passed), start.wall.Add(passed)}
		}}
		limit.renew = func(time.Duration) { renewals.Add(1); limit.extend(limit.clock(), it.granted) }
		limit.extend(start, 4*time.Second)
		limit.addRunning(1)
		work := Work{ctx: ctx, alive: workContext{ctx, limit}}
		for work.Check() == nil && elapsed.Load() < int64(8*time.Second) {
			elapsed.Add(int64(it.step))
		}
		// The answer to a renewal from before the pause arrives late.
		limit.extend(start, 4*time.Second)
		if err := work.Check(); err != it.expected || renewals.Load() != it.renewals {
			t.Errorf("%+v: the check returned %v after %d renewals", it, err, renewals.Load())
		}
		limit.addRunning(-1)
	}
}

func TestPauseThatEndsBeforeTheDeadlineDoesNotDelayIt(t *testing.T) {
	start := systemClock()
	var elapsed atomic.Int64
	limit := &deadline{expire: func() {}, renew: func(time.Duration) { t.Error("the deadline waits for a renewal") }}
	limit.clock = func() instant {
		passed := time.Duration(elapsed.Load())
		return instant{start.monotonic.Add(passed), start.wall.Add(passed)}
	}
	limit.extend(start, time.Second)
	limit.addRunning(1)
	defer limit.addRunning(-1)
	for _, at := range []time.Duration{900 * time.Millisecond, time.Second} {
		elapsed.Store(int64(at))
		limit.settle()
	}
	if !limit.hasPassed() {
		t.Error("the deadline has not passed")
	}
}
