package coterie

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"time"
)

const (
	// The instance reports its health this often in each TTL. A report also notices that the peer has restarted.
	reportsPerTTL = 5

	// The peer removes the instance of a process that has crashed after this time. It is unavailable after one TTL.
	deregisterAfter = "10m"

	pollTime = 25 * time.Second
)

// Registration describes an instance of a service. Only Service is required.
type Registration struct {
	// Service is the name of the service: one lower-case DNS label.
	Service string `json:"service"`

	// Port is the port at which the instance listens, or 0 for none.
	Port int `json:"port"`

	// ID is unique on the peer. The default is SERVICE-PORT, with the process ID in place of a missing port, and
	// with a hash of any Address.
	ID string `json:"-"`

	// Address is the IP address or host name that clients connect to. The default is the peer's IP address.
	Address string `json:"address,omitempty"`

	Tags     []string          `json:"tags,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`

	// Weight is the instance's share of requests. The default is 1.
	Weight int `json:"weight,omitempty"`

	// Health is called five times in each TTL. The instance is unavailable while it returns an error, panics or hangs. Without
	// it, the instance is healthy while this process runs.
	Health func(ctx context.Context) error `json:"-"`
}

// Register keeps the instance registered, also over a restart of the peer. When ctx ends, it removes the instance and
// returns nil. It returns an error only if a retry cannot help.
func (c *Client) Register(ctx context.Context, instance Registration) error {
	id := cmp.Or(instance.ID, instance.defaultID())
	health := healthCheck{check: instance.Health}
	path, logger := "/v1/registrations/"+url.PathEscape(id), c.logger().With("instance", id)
	check := map[string]string{"ttl": fmt.Sprint(c.ttl().Milliseconds(), "ms"), "deregister_after": deregisterAfter}
	body := struct {
		Registration
		Checks []map[string]string `json:"checks"`
	}{instance, []map[string]string{check}}

	err := c.persist(ctx, logger, func() error {
		err := c.call(ctx, "PUT", path, body, nil)
		// The peer has the instance, and only its disk has failed. This loop registers again after the peer's restart.
		if hasStatus(err, http.StatusInternalServerError) {
			err = nil
		}
		for ; err == nil; sleep(ctx, c.ttl()/reportsPerTTL) {
			if err = c.call(ctx, "PUT", path+"/health", health.report(ctx, c.ttl()), nil); err != nil {
				break
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	removal, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawalTimeout)
	defer cancel()
	if err := c.call(removal, "DELETE", path, nil, nil); err != nil && !hasStatus(err, http.StatusNotFound) {
		logger.Warn("coterie: the instance may stay available for its TTL", "error", err)
	}
	return nil
}

func (r Registration) defaultID() string {
	id := fmt.Sprint(r.Service, "-", cmp.Or(r.Port, os.Getpid()))
	if hash := sha256.Sum256([]byte(r.Address)); r.Address != "" {
		id += fmt.Sprintf("-%x", hash[:4])
	}
	return id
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

// Instance is an available instance of a service.
type Instance struct {
	// Address is HOST:PORT. It is empty if the instance has no port.
	Address  string            `json:"address"`
	ID       string            `json:"id"`
	Host     string            `json:"host"`
	Port     int               `json:"port"`
	Tags     []string          `json:"instance_tags"`
	Metadata map[string]string `json:"metadata"`
	Weight   int               `json:"weight"`

	// Member is the address of the instance's peer, and MemberTags has that peer's tags, such as its zone.
	Member     string            `json:"member"`
	MemberTags map[string]string `json:"tags"`
}

// Watch calls update with the available instances of the service, at first and after each change. While the peer is
// down, the last list stands. Watch returns nil when ctx ends, and an error only if a retry cannot help.
func (c *Client) Watch(ctx context.Context, service string, update func([]Instance)) error {
	if service == "" {
		return fmt.Errorf("%w: the service has no name", errInvalid)
	}
	path, etag := "/v1/services/"+url.PathEscape(service)+"?available=true", ""
	poll := func() error {
		ctx, cancel := context.WithTimeout(ctx, pollTime+requestTimeout)
		defer cancel()
		query := path
		if etag != "" {
			query += "&wait=" + pollTime.String()
		}
		response, err := c.open(ctx, "GET", query, nil, etag)
		if err != nil {
			return err
		}
		if response.StatusCode == http.StatusNotModified {
			return decode(response, nil)
		}
		var answer struct {
			Instances []Instance
			Others    []Instance `json:"other_instances"`
		}
		if err := decode(response, &answer); err != nil {
			return err
		}
		etag = response.Header.Get("ETag")
		update(append(answer.Instances, answer.Others...))
		if etag == "" {
			return fmt.Errorf("the answer has no ETag")
		}
		return nil
	}
	return c.persist(ctx, c.logger().With("service", service), func() error {
		for {
			if err := poll(); err != nil {
				return err
			}
		}
	})
}
