package coterie

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"example.com/coterie.git/clients/go/internal/grant"
)

// These are causes of the end of a work's context. The cause can also be that of the caller's context.
var (
	// ErrReleased means that the peer asks for the work, as for a drain. The successor waits until the function returns,
	// unless the work is lost first.
	ErrReleased = errors.New("the peer asks for a release")

	// ErrLost means that the deadline has passed, or that the peer has ended the work. A successor may already run.
	ErrLost = errors.New("the work is lost")
)

var errNotGranted = fmt.Errorf("%w: nobody has granted it; in a test, use coterietest.Grant", ErrLost)

func init() {
	grant.NewWork = func(token uint64, shard int, working, alive context.Context) any {
		return Work{Token: token, Shard: shard, ctx: working, alive: alive}
	}
}

// Work is one term as a leader, or as the owner of one shard.
type Work struct {
	// Token is the fencing token. Send it with each write, so that the resource can reject a former holder.
	Token uint64

	// Shard is the number of the shard, from 0. It is 0 in an election.
	Shard int

	ctx context.Context
	// alive ends with the candidate, which can be later than ctx.
	alive context.Context
}

// Check returns nil while the function may act, and otherwise the reason why it must return. Call it before each action.
// [ErrLost] replaces an earlier reason.
//
// It reads both clocks, so it notices a pause at once. The process can still pause right after the check, and only the
// token protects against that. After a pause beyond the deadline, it waits up to 1 s for the peer to confirm the work.
func (w Work) Check() error {
	if w.ctx == nil {
		return errNotGranted
	} else if w.alive.Err() != nil {
		return context.Cause(w.alive)
	}
	return context.Cause(w.ctx)
}

// Func does the work until ctx ends, and returns when all of that work has stopped.
//
// An earlier return gives the work up, and the function runs again when this process gets work again. An error or a
// panic before the end of ctx is reported as a failure of this work alone. Work that keeps failing moves elsewhere.
type Func func(ctx context.Context, work Work) error

// Lead runs do whenever this process leads the election. It campaigns again after every loss.
//
// When ctx ends, Lead waits for do, hands over, and returns nil. It returns an error only if a retry cannot help, as
// with an invalid name or a wrong token.
func (c *Client) Lead(ctx context.Context, election string, do Func) error {
	path := "/v1/elections/" + url.PathEscape(election) + "/candidates?"
	return c.campaign(ctx, path, false, c.logger().With("election", election), do)
}

// OwnShards runs do in a goroutine of its own for each shard that this process owns. Every worker of the group must
// pass the same number of shards. It returns like [Client.Lead], and hands each shard over as soon as its do has returned.
func (c *Client) OwnShards(ctx context.Context, group string, shards int, do Func) error {
	path := fmt.Sprintf("/v1/shard-groups/%s/candidates?shards=%d&", url.PathEscape(group), shards)
	return c.campaign(ctx, path, true, c.logger().With("group", group), do)
}

func (c *Client) campaign(ctx context.Context, path string, hasShards bool, logger *slog.Logger, do Func) error {
	c.connect()
	options := url.Values{"program": {cmp.Or(c.Name, defaultName(os.Args[0], os.Getpid()))}}
	if c.Address != "" {
		options.Set("address", c.Address)
	}
	if c.TTL != 0 {
		options.Set("ttl", fmt.Sprint(c.TTL.Milliseconds(), "ms"))
	}
	if c.EndsWithProcess && c.isSocket {
		options.Set("ends_with_pid", fmt.Sprint(os.Getpid()))
	}
	path += options.Encode()
	return c.persist(ctx, logger, func() error {
		return (&candidate{client: c, logger: logger, do: do, hasShards: hasShards}).run(ctx, path)
	})
}

// defaultName returns NAME-PID, with only those characters of the executable that a name allows.
func defaultName(executable string, pid int) string {
	name := strings.Join(regexp.MustCompile("[A-Za-z0-9]+").FindAllString(filepath.Base(executable), -1), "-")
	return fmt.Sprintf("%.50s-%d", cmp.Or(name, "go"), pid)
}
