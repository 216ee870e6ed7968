package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file has the routes that show a share group's held keys, and that stop and restart its deliveries.

func listHeldKeys(c *call) (any, error) {
	name, nameErr := c.name("group")
	limit, limitErr := c.intParam("limit", share.KeysMax, 1, share.KeysMax)
	if err := cmp.Or(nameErr, limitErr); err != nil {
		return nil, err
	}

	var from adminclient.RecordPosition
	if c.query.Has("from") {
		var err error
		if from, err = adminclient.ParseRecordPosition(c.query.Get("from")); err != nil {
			return nil, badRequest("invalid value for from: %v", err)
		}
	}

	g, err := c.describeGroup(name)
	if err != nil {
		return nil, err
	}
	holds, next, err := c.admin().HeldKeys(c.ctx, &g, from, int(limit))
	if err != nil {
		return nil, err
	}
	c.auditHeldKeys(name, holds)

	page := struct {
		Holds    []adminclient.HeldKey `json:"holds"`
		Next     *string               `json:"next"`
		Warnings []string              `json:"warnings,omitempty"`
	}{Holds: append([]adminclient.HeldKey{}, holds...)}
	if next != nil {
		page.Next = new(next.String())
	}

	var missing adminclient.Failures
	for _, p := range g.Partitions {
		missing.Add(p.Err, "list the held keys in %s/%d", p.Topic, p.Partition)
	}
	page.Warnings = warnings(missing.Summary())
	return page, nil
}

// auditHeldKeys records the record keys that a page shows. The holds are sorted by topic.
func (c *call) auditHeldKeys(group string, holds []adminclient.HeldKey) {
	shown := new(reading)
	for _, h := range holds {
		if h.Topic != shown.topic {
			c.auditRead(shown)
			shown = newReading(h.Topic, "held keys of group "+group)
		}
		if h.Key != nil {
			shown.add(h.Partition, h.Offset)
		}
	}
	c.auditRead(shown)
}

func pauseGroup(c *call) (any, error) { return c.setPaused(true) }

func resumeGroup(c *call) (any, error) { return c.setPaused(false) }

func (c *call) setPaused(paused bool) (any, error) {
	name, err := c.name("group")
	if err != nil {
		return nil, err
	}

	result, err := c.admin().SetPaused(c.ctx, name, paused)
	switch {
	case errors.Is(err, adminclient.ErrNoGroup):
		return nil, noSuchGroup(name)
	case errors.Is(err, adminclient.ErrNotShareGroup):
		return nil, newError(http.StatusConflict, kerr.InconsistentGroupProtocol.Message, "group %.200q: %v", name, err)
	case errors.Is(err, kerr.GroupAuthorizationFailed), errors.Is(err, kerr.UnsupportedVersion):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("the change may or may not have been made, and it is safe to repeat: %w", err)
	}

	var notes []string
	if result.Unchecked != nil {
		notes = append(notes, fmt.Sprintf("cannot confirm that a share group has this name: %v", result.Unchecked))
	}
	return struct {
		adminclient.Pause
		Warnings []string `json:"warnings,omitempty"`
	}{result, notes}, nil
}
