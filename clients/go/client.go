// Package coterie runs work under a Coterie election or shard group, and registers and finds services.
//
// It is a client of the HTTP API of the peer on this host. That peer is the member of the cluster.
package coterie

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	defaultSocket = "/run/coterie/peer.sock"

	// The peer answers every request except a stream and a long poll within this time.
	requestTimeout = 10 * time.Second

	firstRetryDelay = 100 * time.Millisecond
	lastRetryDelay  = 5 * time.Second

	errorBytesMax = 4 << 10
)

// Client connects to one peer. The zero value uses the peer's socket. A Client is safe for concurrent use, and its
// fields must not change after its first call.
type Client struct {
	// Peer is the path of the peer's Unix socket, or the URL of its HTTP port. The default is the variable
	// COTERIE_SOCKET, or else /run/coterie/peer.sock.
	Peer string

	// Token is the first line of the peer's --http-token file. The socket needs none.
	Token string

	// TLS configures the connections to an https URL. The default trusts the system's certificates.
	TLS *tls.Config

	// Name identifies this program as a leader or an owner in every lookup. It has up to 63 letters, digits, '-', '_' and
	// '.'. The default is the name of the executable with the process ID.
	Name string

	// Address is where this program accepts requests, as HOST:PORT, or as :PORT on the peer's host. Lookups return it, so
	// that others can route a request to the leader or the owner.
	Address string

	// EndsWithProcess declares that all work ends when this process ends. After a crash, the successor then starts at
	// once. Leave it false if a child process, or a request that another system still runs, can continue the work.
	// It has no effect with a URL.
	EndsWithProcess bool

	// TTL is how long the peer waits for this process before it moves the work or marks an instance unhealthy. It
	// ranges from 200 ms to 60 s, and the default is 10 s for work and 5 s for an instance. A longer TTL lets work survive a
	// longer pause. The successor of a killed process waits for a TTL that you set, and otherwise for 4.5 s.
	TTL time.Duration

	// Logger receives retries and failures of work. The default is [slog.Default].
	Logger *slog.Logger

	setUp     sync.Once
	transport *http.Transport
	url       string
	isSocket  bool
}

// Error is a rejection by the peer.
type Error struct {
	// Status is the HTTP status.
	Status int
	// Detail is the peer's explanation.
	Detail string
}

func (e *Error) Error() string {
	return fmt.Sprintf("the peer answered %d: %s", e.Status, e.Detail)
}

func hasStatus(err error, status int) bool {
	var rejection *Error
	return errors.As(err, &rejection) && rejection.Status == status
}

// errInvalid marks an error in the caller's options.
var errInvalid = errors.New("invalid option")

// isPermanent reports whether repeating the same request cannot help.
func isPermanent(err error) bool {
	return hasStatus(err, http.StatusBadRequest) || hasStatus(err, http.StatusForbidden) || errors.Is(err, errInvalid)
}

func (c *Client) connect() {
	c.setUp.Do(func() {
		peer := cmp.Or(c.Peer, os.Getenv("COTERIE_SOCKET"), defaultSocket)
		// The peer closes an idle connection after 120 s.
		c.transport = &http.Transport{TLSClientConfig: c.TLS, IdleConnTimeout: 90 * time.Second, MaxIdleConnsPerHost: 64}
		c.url, c.isSocket = strings.TrimRight(peer, "/"), !strings.Contains(peer, "://")
		if c.isSocket {
			c.url = "http://localhost"
			c.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "unix", peer)
			}
		}
	})
}

func (c *Client) logger() *slog.Logger {
	if c.Logger != nil {
		return c.Logger
	}
	return slog.Default()
}

// open sends a request, and returns the response unless its status is an error. The caller closes the body.
func (c *Client) open(ctx context.Context, method, path string, body any, etag string) (*http.Response, error) {
	c.connect()
	var encoded []byte
	if body != nil {
		encoded, _ = json.Marshal(body) // The bodies hold only strings and numbers.
	}
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(encoded))
	if err != nil || request.URL.Scheme != "http" && request.URL.Scheme != "https" {
		return nil, fmt.Errorf("%w: Peer must be a path, or a URL with http or https", errInvalid)
	}
	if token := strings.TrimSpace(c.Token); strings.ContainsAny(token, "\r\n") {
		return nil, fmt.Errorf("%w: Token must be one line", errInvalid)
	} else if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	if etag != "" {
		request.Header.Set("If-None-Match", etag)
	}
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode < 300 || response.StatusCode == http.StatusNotModified {
		return response, nil
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(response.Body, errorBytesMax))
	var problem struct{ Detail string }
	_ = json.Unmarshal(text, &problem) // A proxy's answer need not be JSON.
	return nil, &Error{Status: response.StatusCode, Detail: cmp.Or(problem.Detail, string(text))}
}

// call sends a short request, and decodes the response into answer unless that is nil.
func (c *Client) call(ctx context.Context, method, path string, body, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := c.open(ctx, method, path, body, "")
	if err != nil {
		return err
	}
	return decode(response, answer)
}

// decode reads the whole body, which frees the connection.
func decode(response *http.Response, answer any) error {
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// persist repeats attempt with a backoff. It returns nil when ctx ends, and otherwise a permanent error.
func (c *Client) persist(ctx context.Context, logger *slog.Logger, attempt func() error) error {
	for delay := firstRetryDelay; ctx.Err() == nil; delay = min(2*delay, lastRetryDelay) {
		started := time.Now()
		err := attempt()
		if ctx.Err() != nil {
			break
		}
		if isPermanent(err) {
			return err
		}
		if time.Since(started) > lastRetryDelay {
			delay = firstRetryDelay
		}
		logger.Warn("coterie: retrying", "error", err)
		sleep(ctx, delay/2+rand.N(delay/2))
	}
	return nil
}

// sleep waits for the duration, or until ctx ends.
func sleep(ctx context.Context, duration time.Duration) {
	if duration <= 0 {
		return
	}
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
