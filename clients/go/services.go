package coterie

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	defaultInstanceTTL = 5 * time.Second

	// The instance reports its health this often in each TTL.
	reportsPerTTL = 5
)

// Registration describes an instance of a service. Only Service is required.
type Registration struct {
	// Service is the name of the service: one lower-case DNS label.
	Service string `json:"service"`

	// Port is the port at which the instance listens, or 0 for none.
	Port int `json:"port"`

	// ID is unique on the peer, and processes with one ID share the instance. The default is SERVICE-PORT, with a hash of
	// any address. Without a port, it is random.
	ID string `json:"-"`

	// Address is the IP address or host name that clients connect to. The default is the peer's IP address, or that of
	// this process if only that reaches it.
	Address string `json:"address,omitempty"`

	Tags     []string          `json:"tags,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`

	// Weight is the instance's share of requests. The default is 1.
	Weight int `json:"weight,omitempty"`

	// Health is called five times in each TTL. The instance is unavailable while it returns an error, panics or hangs. Without
	// it, the instance is healthy while this process runs.
	Health func(ctx context.Context) error `json:"-"`
}

// Register keeps the instance registered while this process runs, also over a restart of the peer. When ctx ends, it removes
// the instance, unless another process shares it, and returns nil. It returns an error only if a retry cannot help.
func (c *Client) Register(ctx context.Context, instance Registration) error {
	a := attachment{client: c, instance: instance, health: healthCheck{check: instance.Health}}
	a.ttl, a.logger = cmp.Or(c.TTL, defaultInstanceTTL), c.logger().With("instance", cmp.Or(instance.ID, instance.Service))
	return c.persist(ctx, a.logger, func() error { return a.run(ctx) })
}

// attachment is this process's part in an instance. It lasts as long as a stream from the peer.
type attachment struct {
	client *Client
	logger *slog.Logger
	// The peer chooses a missing ID, and the instance keeps it after a restart of the peer.
	instance Registration
	health   healthCheck
	ttl      time.Duration
}

// run holds one stream, until ctx ends or the peer loses the instance.
func (a *attachment) run(ctx context.Context) error {
	// The stream outlasts ctx, because the peer counts a stream that closes before the removal as a crash.
	stream, closeStream := context.WithCancel(context.WithoutCancel(ctx))
	defer closeStream()
	health := a.health.report(ctx, a.ttl)["health"]
	opening, endOpening := context.WithTimeout(ctx, requestTimeout)
	defer endOpening()
	if opening.Err() != nil {
		return opening.Err()
	}
	keepStream := context.AfterFunc(opening, closeStream)
	check, rest, err := a.open(stream, health)
	if keepStream(); err != nil {
		return cmp.Or(opening.Err(), err)
	}
	attached, lose := context.WithCancelCause(ctx)
	go func() {
		defer rest.Close()
		_, err := io.Copy(io.Discard, rest)
		lose(cmp.Or(err, errStreamClosed))
	}()

	path, query := "/v1/registrations/"+url.PathEscape(a.instance.ID), "?check="+url.QueryEscape(check)
	if err := a.keepReporting(attached, path+"/health"+query); ctx.Err() == nil {
		return err
	}
	removal, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawalTimeout)
	defer cancel()
	if err := a.client.call(removal, "DELETE", path+query, nil, nil); err != nil && !hasStatus(err, http.StatusNotFound) {
		a.logger.Warn("coterie: the peer has not confirmed the removal", "error", err)
	}
	return nil
}

// open returns the ID of this process's check, and the rest of the stream.
func (a *attachment) open(ctx context.Context, health string) (string, io.ReadCloser, error) {
	query := url.Values{"own_addresses": {ownAddresses()}}
	if a.instance.ID != "" {
		query.Set("id", a.instance.ID)
	}
	body := struct {
		Registration
		Checks []map[string]string `json:"checks"`
	}{a.instance, []map[string]string{{"ttl": fmt.Sprint(a.ttl.Milliseconds(), "ms"), "initial_health": health}}}
	response, err := a.client.open(ctx, "POST", "/v1/attachments?"+query.Encode(), body, "")
	if hasStatus(err, http.StatusNotFound) {
		return "", nil, fmt.Errorf("%w; a registration needs a peer of release 0.6.0 or later", err)
	} else if err != nil {
		return "", nil, err
	}
	var first struct{ ID, Check string }
	if err := json.NewDecoder(response.Body).Decode(&first); err != nil {
		return "", nil, errors.Join(err, response.Body.Close())
	}
	a.instance.ID = first.ID
	return first.Check, response.Body, nil
}

// keepReporting returns when ctx ends, or when the peer no longer has this process's check.
func (a *attachment) keepReporting(ctx context.Context, path string) error {
	for sleep(ctx, a.ttl/reportsPerTTL); ctx.Err() == nil; sleep(ctx, a.ttl/reportsPerTTL) {
		err := a.client.call(ctx, "PUT", path, a.health.report(ctx, a.ttl), nil)
		if hasStatus(err, http.StatusNotFound) || isPermanent(err) {
			return err
		} else if err != nil && ctx.Err() == nil {
			a.logger.Warn("coterie: a report has failed", "error", err)
		}
	}
	return context.Cause(ctx)
}

// ownAddresses returns the addresses from which the peer learns whether this process shares its network.
func ownAddresses() string {
	// A sandbox may hide the interfaces. The instance then has the peer's address.
	networks, _ := net.InterfaceAddrs()
	var addresses []string
	for _, it := range networks {
		if network, isIP := it.(*net.IPNet); isIP {
			addresses = append(addresses, network.IP.String())
		}
	}
	return strings.Join(addresses, ",")
}

// healthCheck runs a function that may hang or panic. At most one call is outstanding.
type healthCheck struct {
	check   func(context.Context) error
	pending chan error
}

func (h *healthCheck) report(ctx context.Context, timeout time.Duration) map[string]string {
	if err := h.run(ctx, timeout); err != nil {
		return map[string]string{"health": "unhealthy", "output": fmt.Sprintf("%.200s", err)}
	}
	return map[string]string{"health": "healthy"}
}

func (h *healthCheck) run(ctx context.Context, timeout time.Duration) error {
	if h.check == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if h.pending == nil {
		h.pending = make(chan error, 1)
		go func(result chan<- error) {
			defer func() {
				if value := recover(); value != nil {
					result <- fmt.Errorf("panic: %v", value)
				}
			}()
			result <- h.check(ctx)
		}(h.pending)
	}
	select {
	case err := <-h.pending:
		h.pending = nil
		return err
	case <-ctx.Done():
		return fmt.Errorf("no answer in %v", timeout)
	}
}
