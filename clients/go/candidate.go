package coterie

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"sync"
	"time"
)

const (
	// The peer sends a heartbeat at least every 5 s.
	streamSilenceMax = 15 * time.Second

	// A function that ignores the end of its context for this time is logged.
	slowStopAfter = 5 * time.Second

	// A function that gives its work up runs at most once in this time, because each release costs the seeds an entry.
	rerunInterval = time.Second

	// A stopping program waits this long for its peer. The peer ends the work itself after the TTL.
	withdrawalTimeout = 2 * time.Second

	// These are the pauses between the attempts to resume at a restarted peer, which keeps a place without work for 1 s.
	firstResumeDelay = 10 * time.Millisecond
	lastResumeDelay  = 200 * time.Millisecond

	// A candidate tries to resume until its deadline, or for this time if no function runs.
	idleResumeTime = 5 * time.Second
)

var (
	errExpired      = fmt.Errorf("%w: its deadline has passed", ErrLost)
	errStreamClosed = errors.New("the peer has closed the stream")
)

// line is a line of a candidate's stream.
type line struct {
	Event, Candidate, Reason, Detail string
	Token                            uint64
	Shard                            int
}

// release names a leadership or a shard in a request.
type release struct {
	Token  uint64 `json:"token"`
	Shard  *int   `json:"shard,omitempty"`
	Failed bool   `json:"failed,omitempty"`
}

// task is one run of the function.
type task struct {
	token  uint64
	shard  int
	cancel context.CancelCauseFunc
	// The task's goroutine sets these two before it reports its end.
	hasFailed bool
	rerunAt   time.Time
}

// candidate is a stream from the peer, with the work that it holds. It resumes the stream after a restart of the peer.
// Only the goroutine of run changes its fields.
type candidate struct {
	client    *Client
	logger    *slog.Logger
	do        Func
	hasShards bool

	// startPath is that of the stream, and path that of the candidate's other requests.
	startPath, id, path string
	deadline            deadline
	// alive ends with the candidate, and every wait of the candidate ends with it. working also ends when the caller
	// stops. The renewals then continue until every function has returned.
	alive, working context.Context
	end            func(cause error)
	// tasks has each shard whose end run has not processed yet.
	tasks    map[int]*task
	rerunAt  map[int]time.Time
	finished chan *task
	// After the caller's stop, the peer is asked once for no further shards. hasStopped means that it has agreed.
	hasAskedToStop, hasStopped bool

	// streams outlasts the work, because the peer counts a stream that closes before the withdrawal as a failure.
	streams     context.Context
	closeStream context.CancelFunc
	readers     sync.WaitGroup
	lines       chan line
	// broken gets the cause when a stream ends without a loss, or cannot be opened.
	broken chan error
	// brokenAt is the time of that end, until the next stream has begun.
	brokenAt    time.Time
	resumeDelay time.Duration
}

// run returns the cause of the candidate's end. No function runs by then.
func (c *candidate) run(ctx context.Context, path string) error {
	alive, endCandidate := context.WithCancelCause(context.WithoutCancel(ctx))
	working, endWork := context.WithCancelCause(ctx)
	c.alive, c.working, c.end = alive, working, func(cause error) { endWork(cause); endCandidate(cause) }
	defer c.end(nil)
	c.deadline = deadline{clock: systemClock, renew: c.renew, expire: func() { c.end(errExpired) }}
	c.tasks, c.rerunAt, c.finished = map[int]*task{}, map[int]time.Time{}, make(chan *task)
	defer context.AfterFunc(working, c.endIfStopped)()

	streams, closeStreams := context.WithCancel(context.WithoutCancel(ctx))
	c.startPath, c.streams, c.lines, c.broken = path, streams, make(chan line), make(chan error, 1)
	defer c.readers.Wait()
	defer closeStreams()
	c.connect(path, nil)

	c.serve()
	for len(c.tasks) > 0 {
		delete(c.tasks, (<-c.finished).shard)
	}
	if c.path != "" {
		withdrawal, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawalTimeout)
		defer cancel()
		_ = c.client.call(withdrawal, "DELETE", c.path, nil, nil) // The candidate may have ended already.
	}
	return context.Cause(alive)
}

// endIfStopped ends the candidate if the work has ended and every function has returned. It runs outside the goroutine
// of run, which may be waiting for the peer.
func (c *candidate) endIfStopped() {
	if c.working.Err() != nil && c.deadline.isUnused() {
		c.end(context.Cause(c.working))
	}
}

// connect opens a stream after the present delay, and reads it.
func (c *candidate) connect(path string, body any) {
	ctx, cancel := context.WithCancel(c.streams)
	delay := c.resumeDelay
	c.closeStream = cancel
	c.readers.Add(1)
	go func() {
		defer c.readers.Done()
		if sleep(c.alive, delay); c.alive.Err() == nil {
			c.broken <- c.read(ctx, path, body)
		}
	}()
}

// resume asks the peer's successor for the work that still runs. That work continues meanwhile, until its deadline.
func (c *candidate) resume(cause error) {
	c.closeStream()
	if c.brokenAt.IsZero() {
		c.brokenAt = time.Now()
	}
	var rejection *Error
	isRefused := errors.As(cause, &rejection) && rejection.Status < http.StatusInternalServerError
	if c.id == "" {
		c.end(cause)
	} else if isRefused || c.deadline.isUnused() && time.Since(c.brokenAt) > idleResumeTime {
		c.end(fmt.Errorf("%w: %w", ErrLost, cause))
	} else {
		running := []release{}
		for _, it := range c.tasks {
			running = append(running, c.describe(it))
		}
		if len(running) == 0 {
			c.deadline.extend(c.deadline.clock(), 0)
		}
		c.resumeDelay = min(max(2*c.resumeDelay, firstResumeDelay), lastResumeDelay)
		c.connect(c.startPath+"&resume="+c.id, running)
	}
}

func (c *candidate) describe(work *task) release {
	if c.hasShards {
		return release{Token: work.token, Shard: &work.shard}
	}
	return release{Token: work.token}
}

// read passes the stream's lines on, and returns why it has ended.
func (c *candidate) read(ctx context.Context, path string, body any) error {
	silence := time.AfterFunc(c.silenceMax(), func() { c.end(fmt.Errorf("%w: the peer is silent", ErrLost)) })
	defer silence.Stop()
	response, err := c.client.open(ctx, "POST", path, body, "")
	if err != nil {
		return err
	}
	// This keeps the stream open after the end of the candidate, until run has withdrawn it.
	context.AfterFunc(ctx, func() { response.Body.Close() })
	return c.pass(json.NewDecoder(response.Body), silence)
}

// silenceMax exceeds every pause of this process that the peer allows.
func (c *candidate) silenceMax() time.Duration {
	return max(streamSilenceMax, c.client.TTL)
}

func (c *candidate) pass(decoder *json.Decoder, silence *time.Timer) error {
	for {
		var next line
		if err := decoder.Decode(&next); errors.Is(err, io.EOF) {
			return errStreamClosed
		} else if err != nil {
			return err
		}
		if next.Event == "lost" {
			c.end(fmt.Errorf("%w: %s: %s", ErrLost, next.Reason, next.Detail))
			return context.Cause(c.alive)
		}
		silence.Stop()
		select {
		case c.lines <- next:
			silence.Reset(c.silenceMax())
		case <-c.alive.Done():
			return context.Cause(c.alive)
		}
	}
}

// serve returns when the candidate has ended.
func (c *candidate) serve() {
	for stopped := c.working.Done(); c.alive.Err() == nil; {
		stopping, finished := stopped, c.finished
		// A restarted peer accepts no other request before it has resumed the stream.
		if !c.brokenAt.IsZero() {
			stopping, finished = nil, nil
		}
		select {
		case <-stopping:
			stopped = nil
			c.stop()
		case next := <-c.lines:
			c.handle(next)
		case cause := <-c.broken:
			stopped, c.hasAskedToStop, c.hasStopped = c.working.Done(), false, false
			if c.alive.Err() == nil {
				c.resume(cause)
			}
		case first := <-finished:
			c.releaseFinished(first)
		case <-c.alive.Done():
		}
	}
}

// stop asks the peer for no further shards, and reports whether it has agreed. A leader needs only its withdrawal.
func (c *candidate) stop() bool {
	if !c.hasAskedToStop && c.hasShards && !c.deadline.isUnused() {
		c.hasAskedToStop = true
		err := c.client.call(c.alive, "POST", c.path+"/stop", nil, nil)
		if c.hasStopped = err == nil; err != nil && c.alive.Err() == nil {
			c.logger.Warn("coterie: the shards will move together, when the last function has returned", "error", err)
		}
	}
	return c.hasStopped
}

func (c *candidate) handle(next line) {
	switch next.Event {
	case "waiting":
		// A resumed stream has the same ID, and other goroutines read the path by then.
		if c.id == "" {
			c.id, c.path = next.Candidate, "/v1/candidates/"+next.Candidate
		}
		c.brokenAt = time.Time{}
		c.logger.Debug("coterie: campaigning")
	case "heartbeat":
		c.renew(requestTimeout)
		if !c.deadline.hasPassed() {
			c.resumeDelay = 0
		}
	case "leading":
		// A heartbeat may wait behind thousands of these lines.
		if c.deadline.isHalfOver() {
			c.renew(requestTimeout)
		}
		// After the caller's stop, the task runs no function, and only releases the shard.
		if c.alive.Err() == nil && c.tasks[next.Shard] == nil {
			c.start(next.Token, next.Shard)
		}
	case "release":
		if task := c.tasks[next.Shard]; task != nil && task.token == next.Token {
			task.cancel(ErrReleased)
		}
	}
}

// renew extends the deadline. After a failed request, the work continues until the previous deadline.
func (c *candidate) renew(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(c.alive, timeout)
	defer cancel()
	asked := c.deadline.clock()
	var answer struct {
		Milliseconds int64 `json:"valid_ms"`
	}
	switch err := c.client.call(ctx, "POST", c.path+"/renew", nil, &answer); {
	case err == nil:
		c.deadline.extend(asked, time.Duration(answer.Milliseconds)*time.Millisecond)
	case hasStatus(err, http.StatusNotFound):
		// The stream shows whether the work is lost, or whether the peer has restarted.
	case isPermanent(err):
		c.end(fmt.Errorf("%w: %w", ErrLost, err))
	case c.alive.Err() == nil:
		c.logger.Warn("coterie: a renewal has failed", "error", err)
	}
}

func (c *candidate) start(token uint64, shard int) {
	ctx, cancel := context.WithCancelCause(c.working)
	current, notBefore := &task{token: token, shard: shard, cancel: cancel}, c.rerunAt[shard]
	c.tasks[shard] = current
	c.deadline.addRunning(1)
	go func() {
		defer func() {
			cancel(ErrReleased)
			c.deadline.addRunning(-1)
			c.endIfStopped()
			c.finished <- current
		}()
		sleep(ctx, time.Until(notBefore))
		if ctx := (workContext{ctx, &c.deadline}); ctx.Err() == nil {
			c.execute(ctx, current)
		}
	}()
}

// execute runs the function, and records its outcome in the task.
func (c *candidate) execute(ctx context.Context, current *task) {
	logger, started := c.logger.With("token", current.token), time.Now()
	if c.hasShards {
		logger = logger.With("shard", current.shard)
	}
	running, markReturned := context.WithCancel(context.Background())
	defer markReturned()
	defer context.AfterFunc(ctx, func() {
		if sleep(running, slowStopAfter); running.Err() == nil {
			logger.Warn("coterie: the work has not returned since its context ended", "cause", context.Cause(ctx))
		}
	})()
	defer func() {
		if value := recover(); value != nil {
			current.hasFailed = ctx.Err() == nil
			logger.Error("coterie: the work has panicked", "panic", value, "stack", string(debug.Stack()))
		}
	}()
	err := c.do(ctx, Work{Token: current.token, Shard: current.shard, ctx: ctx, alive: workContext{c.alive, &c.deadline}})
	switch {
	case ctx.Err() != nil:
		if err != nil && !errors.Is(err, ctx.Err()) && !errors.Is(err, context.Cause(ctx)) && !errors.Is(err, ErrLost) {
			logger.Warn("coterie: the work has returned an error while it stopped", "error", err)
		}
	case err != nil:
		current.hasFailed = true
		logger.Error("coterie: the work has failed", "error", err)
	default:
		current.rerunAt = started.Add(rerunInterval)
	}
}

// releaseFinished releases the work of first, and of every other function that has returned, in one request.
func (c *candidate) releaseFinished(first *task) {
	var batch []release
	for next := first; next != nil; {
		delete(c.tasks, next.shard)
		c.rerunAt[next.shard] = next.rerunAt
		item := c.describe(next)
		item.Failed = next.hasFailed
		batch = append(batch, item)
		select {
		case next = <-c.finished:
		default:
			next = nil
		}
	}
	// Unless the peer knows of the stop, this candidate would get the work again. Its withdrawal releases everything.
	if c.working.Err() != nil && !c.stop() {
		return
	}
	// After a failure, the next stream releases the work, because it lists only what still runs.
	if err := c.client.call(c.alive, "POST", c.path+"/release", batch, nil); err != nil && c.alive.Err() == nil {
		c.closeStream()
	}
}
