package coterie

import (
	"context"
	"sync"
	"time"
)

const (
	// A timer does not count the time for which the host is suspended, so the wall clock is read at this interval.
	wallClockInterval = 100 * time.Millisecond

	// A longer gap between two of those readings shows that this process was paused.
	pauseMin = 2 * wallClockInterval

	// A process whose deadline has passed in a pause waits for a last renewal as long as it was paused, up to this time.
	lastRenewalTimeMax = time.Second
)

// instant is a reading of both clocks. The monotonic one stops while the host is suspended, and the other can be set back.
type instant struct{ monotonic, wall time.Time }

func systemClock() instant {
	now := time.Now()
	return instant{monotonic: now, wall: now.Round(0)}
}

// since returns the longer of the times that the two clocks have counted.
func (i instant) since(earlier instant) time.Duration {
	return max(i.monotonic.Sub(earlier.monotonic), i.wall.Sub(earlier.wall))
}

// deadline is the time until which a candidate may act. It starts in the past.
//
// A renewal covers all work that the candidate has not released, even after the deadline. So a process that was paused
// at its deadline asks once more before it gives up. A process that runs then gives up on time, because its peer has not answered.
type deadline struct {
	clock func() instant
	// renew makes one renewal within the timeout, and passes its answer to extend.
	renew func(timeout time.Duration)
	// expire is called when the deadline has passed while work runs.
	expire func()

	// settling makes every check wait for the answer to the last renewal.
	settling sync.Mutex

	mutex      sync.Mutex
	asked      instant
	validFor   time.Duration
	running    int
	timer      *time.Timer
	hasExpired bool
	// seenAt is the latest reading of the clocks.
	seenAt instant
	// pause is the length of the pause in which the deadline has passed, until the last renewal starts.
	pause time.Duration
}

// extend applies a renewal. The caller has read asked before its request, because the answer may be delayed.
func (d *deadline) extend(asked instant, validFor time.Duration) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if !asked.monotonic.Before(d.asked.monotonic) {
		d.asked, d.validFor = asked, validFor
	}
	d.schedule()
}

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

// remaining returns the shorter of the times left on the two clocks, and notices a pause. The caller holds the mutex.
func (d *deadline) remaining() time.Duration {
	now := d.clock()
	gap, remaining := now.since(d.seenAt), d.validFor-now.since(d.asked)
	if d.seenAt = now; remaining > 0 {
		d.pause = 0
	} else if d.running > 0 && gap > pauseMin && remaining+gap > 0 {
		d.pause = gap
	}
	return remaining
}

// addRunning changes the number of functions that depend on the deadline.
func (d *deadline) addRunning(change int) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if d.running == 0 {
		d.seenAt, d.pause = d.clock(), 0
	}
	d.running += change
	d.schedule()
}

// isUnused reports whether no function depends on the deadline.
func (d *deadline) isUnused() bool {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.running == 0
}

// schedule sets the time of the next look at the deadline. The caller holds the mutex.
func (d *deadline) schedule() {
	if d.timer != nil {
		d.timer.Stop()
	}
	if remaining := d.remaining(); d.running > 0 && !d.hasExpired {
		d.timer = time.AfterFunc(min(remaining, wallClockInterval), func() {
			if !d.isUnused() {
				d.settle()
			}
			d.mutex.Lock()
			defer d.mutex.Unlock()
			d.schedule()
		})
	}
}

// settle calls expire if the deadline has passed on either clock, and no last renewal extends it.
func (d *deadline) settle() {
	if !d.hasPassed() {
		return
	}
	d.settling.Lock()
	defer d.settling.Unlock()
	if timeout := d.takeLastRenewalTime(); timeout > 0 {
		d.renew(timeout)
	}
	d.mutex.Lock()
	d.hasExpired = d.hasExpired || d.remaining() <= 0
	hasExpired := d.hasExpired
	d.mutex.Unlock()
	if hasExpired {
		d.expire()
	}
}

// takeLastRenewalTime returns the timeout of a last renewal, or 0 if none is due. Each pause allows one.
func (d *deadline) takeLastRenewalTime() time.Duration {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if d.remaining() > 0 || d.hasExpired {
		return 0
	}
	timeout := min(d.pause, lastRenewalTimeMax)
	d.pause = 0
	return timeout
}

// workContext checks the deadline in Err, because a goroutine can run before the timer after a pause.
type workContext struct {
	context.Context
	deadline *deadline
}

func (c workContext) Err() error {
	if c.Context.Err() == nil {
		c.deadline.settle()
	}
	return c.Context.Err()
}
