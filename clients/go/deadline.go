package coterie

import (
	"context"
	"sync"
	"time"
)

// A timer does not count the time for which the host is suspended, so the wall clock is read at this interval.
const wallClockInterval = 100 * time.Millisecond

// instant is a reading of both clocks. The monotonic one stops while the host is suspended, and the other can be set back.
type instant struct{ monotonic, wall time.Time }

func systemClock() instant {
	now := time.Now()
	return instant{monotonic: now, wall: now.Round(0)}
}

// deadline is the time until which a candidate may act. It starts in the past.
type deadline struct {
	clock func() instant
	// expire is called when the deadline has passed while work runs.
	expire func()

	mutex    sync.Mutex
	asked    instant
	validFor time.Duration
	running  int
	timer    *time.Timer
}

// extend applies a renewal. The caller has read asked before its request, because the answer may be delayed.
func (d *deadline) extend(asked instant, validFor time.Duration) {
	d.mutex.Lock()
	d.asked, d.validFor = asked, validFor
	d.mutex.Unlock()
	d.watch()
}

// hasPassed reports whether the deadline has passed on either clock.
func (d *deadline) hasPassed() bool {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.remaining() <= 0
}

func (d *deadline) isHalfOver() bool {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.remaining() <= d.validFor/2
}

// remaining returns the shorter of the times left on the two clocks. The caller holds the mutex.
func (d *deadline) remaining() time.Duration {
	now := d.clock()
	return d.validFor - max(now.monotonic.Sub(d.asked.monotonic), now.wall.Sub(d.asked.wall))
}

// addRunning changes the number of functions that depend on the deadline.
func (d *deadline) addRunning(change int) {
	d.mutex.Lock()
	d.running += change
	d.mutex.Unlock()
	d.watch()
}

// isUnused reports whether no function depends on the deadline.
func (d *deadline) isUnused() bool {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.running == 0
}

// watch calls expire if that is due, and otherwise schedules its next run.
func (d *deadline) watch() {
	d.mutex.Lock()
	remaining := d.remaining()
	if d.timer != nil {
		d.timer.Stop()
	}
	isRunning := d.running > 0
	if isRunning && remaining > 0 {
		d.timer = time.AfterFunc(min(remaining, wallClockInterval), d.watch)
	}
	d.mutex.Unlock()
	if isRunning && remaining <= 0 {
		d.expire()
	}
}

// workContext checks the deadline in Err, because a goroutine can run before the timer after a pause.
type workContext struct {
	context.Context
	deadline *deadline
}

func (c workContext) Err() error {
	if c.Context.Err() == nil && c.deadline.hasPassed() {
		c.deadline.expire()
	}
	return c.Context.Err()
}
