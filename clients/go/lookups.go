package coterie

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"time"
)

const pollTime = 25 * time.Second

// Holder is the member whose program leads an election or owns a shard.
type Holder struct {
	// Address is that of the member, and not of a service.
	Address string
	// Name is the member's name tag, if it has one.
	Name string
	// Token is the holder's fencing token.
	Token uint64
	// Program is the program that does the work. It is empty if the member itself does, as with `coterie lead`.
	Program Program
}

// Program is a program that leads an election or owns a shard through the peer on its host.
type Program struct {
	// Name is its [Client.Name].
	Name string
	// Address is its [Client.Address], or empty if it has none. Send requests for the holder there.
	Address string
}

// Leader returns the leader of the election, or nil if it has none.
//
// The answer may lag. Use it to route a request, and never to decide that this process leads.
func (c *Client) Leader(ctx context.Context, election string) (*Holder, error) {
	if election == "" {
		return nil, fmt.Errorf("%w: the election has no name", errInvalid)
	}
	var answer struct{ Leader *Holder }
	err := c.call(ctx, "GET", "/v1/elections/"+url.PathEscape(election), nil, &answer)
	return answer.Leader, err
}

// Owner returns the owner of the shard that key belongs to, or nil if it has none. The answer may lag.
func (c *Client) Owner(ctx context.Context, group, key string) (*Holder, error) {
	var answer struct{ Owners []struct{ Owner *Holder } }
	path := "/v1/shard-groups/" + url.PathEscape(group) + "/owners?key=" + url.QueryEscape(key)
	if err := c.call(ctx, "GET", path, nil, &answer); err != nil || len(answer.Owners) == 0 {
		return nil, err
	}
	return answer.Owners[0].Owner, nil
}

// WatchLeader calls update with the leader of the election, or with nil, at first and after each change. It can skip a
// leader that led only briefly. It returns like [Client.Watch].
func (c *Client) WatchLeader(ctx context.Context, election string, update func(*Holder)) error {
	if election == "" {
		return fmt.Errorf("%w: the election has no name", errInvalid)
	}
	path := "/v1/elections/" + url.PathEscape(election) + "?"
	return follow(ctx, c, c.logger().With("election", election), path, func(answer struct{ Leader *Holder }) {
		update(answer.Leader)
	})
}

// WatchOwners calls update with the owner of each shard of the group, at first and after each change. The index is the
// shard, and a shard without an owner has nil. It returns like [Client.Watch].
func (c *Client) WatchOwners(ctx context.Context, group string, update func([]*Holder)) error {
	if group == "" {
		return fmt.Errorf("%w: the group has no name", errInvalid)
	}
	path := "/v1/shard-groups/" + url.PathEscape(group) + "/owners?"
	return follow(ctx, c, c.logger().With("group", group), path, func(answer struct{ Owners []struct{ Owner *Holder } }) {
		owners := make([]*Holder, len(answer.Owners))
		for shard, it := range answer.Owners {
			owners[shard] = it.Owner
		}
		update(owners)
	})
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
	type answer struct {
		Instances []Instance
		Others    []Instance `json:"other_instances"`
	}
	path := "/v1/services/" + url.PathEscape(service) + "?available=true&"
	return follow(ctx, c, c.logger().With("service", service), path, func(it answer) {
		update(append(it.Instances, it.Others...))
	})
}

// follow long-polls path, which ends where a further parameter can begin. It calls update with each new answer.
func follow[Answer any](ctx context.Context, c *Client, logger *slog.Logger, path string, update func(Answer)) error {
	etag := ""
	poll := func() error {
		ctx, cancel := context.WithTimeout(ctx, pollTime+requestTimeout)
		defer cancel()
		query := path
		if etag != "" {
			query += "wait=" + pollTime.String()
		}
		response, err := c.open(ctx, "GET", query, nil, etag)
		if err != nil {
			return err
		}
		if response.StatusCode == http.StatusNotModified {
			return decode(response, nil)
		}
		var answer Answer
		if err := decode(response, &answer); err != nil {
			return err
		}
		etag = response.Header.Get("ETag")
		update(answer)
		if etag == "" {
			return errors.New("the answer has no ETag")
		}
		return nil
	}
	return c.persist(ctx, logger, func() error {
		for {
			if err := poll(); err != nil {
				return err
			}
		}
	})
}
