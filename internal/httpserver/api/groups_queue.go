package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// This file has the routes of a share group as a queue: its creation, its dead letters, and their
// retry or skip.

// queue returns a group for package queue. None of its steps is optional, as in a reset.
func (c *call) queue(group string) *queue.Queue {
	admin := c.admin()
	admin.Timeouts.Request = resetTimeout
	admin.Timeouts.Retry = resetTimeout
	return &queue.Queue{Client: admin, Group: group, Fetch: c.fetchSpan, Now: c.api.cfg.Now}
}

// queueError gives the errors of package queue their status.
func queueError(err error) error {
	switch {
	case errors.Is(err, queue.ErrInvalid):
		return badRequest("%v", err)
	case errors.Is(err, queue.ErrUnsuitable):
		return newError(http.StatusConflict, "UNSUITABLE_FOR_QUEUE", "%v", err)
	}
	return err
}

func createGroup(c *call) (any, error) {
	var body struct {
		Group   string                `json:"group"`
		Share   bool                  `json:"share"`
		Ordered bool                  `json:"ordered"`
		Topics  []string              `json:"topics"`
		Configs map[string]configText `json:"configs"`
		Force   bool                  `json:"force"`
	}
	if err := c.decode(&body, settingsBytesMax); err != nil {
		return nil, err
	}
	if !body.Share {
		return nil, badRequest("share must be true, because a consumer group needs no creation")
	}
	configs := make(map[string]string, len(body.Configs))
	for name, value := range body.Configs {
		configs[name] = *value.of(name)
	}

	q := c.queue(body.Group)
	done, err := q.Create(c.ctx, queue.Spec{Topics: body.Topics, Configs: configs, Ordered: body.Ordered, Force: body.Force})
	if err != nil && done.Changed() {
		err = fmt.Errorf("%w; the queue is not complete, and a repeat of the request finishes it", err)
	}
	if done.Created {
		c.status = http.StatusCreated
	}
	return struct {
		queue.Created
		Warnings []string `json:"warnings,omitempty"`
	}{done, q.Warnings}, queueError(err)
}

func listDeadLetters(c *call) (any, error) {
	group, nameErr := c.name("group")
	limit, limitErr := c.intParam("limit", limitDefault, 1, limitMax)
	before, beforeErr := queue.Newest, error(nil)
	if c.query.Has("before") {
		before, beforeErr = queue.ParsePosition(c.query.Get("before"))
	}
	if err := cmp.Or(nameErr, limitErr, queueError(beforeErr)); err != nil {
		return nil, err
	}

	q := c.queue(group)
	page, err := q.List(c.ctx, before, int(limit))
	if err != nil {
		return nil, queueError(err)
	}

	letters := newReading(page.Topic, "dead letters of group "+group)
	for _, letter := range page.Letters {
		at, _ := queue.ParsePosition(letter.Position) // package queue has formatted it
		letters.add(at.Partition, at.Offset)
	}
	c.auditRead(letters)
	return struct {
		queue.Page
		Warnings []string `json:"warnings,omitempty"`
	}{page, q.Warnings}, nil
}

func retryDeadLetters(c *call) (any, error) {
	tally, warnings, err := c.settleLetters(false)
	return struct {
		Retried  int64            `json:"retried"`
		Earlier  int64            `json:"already_retried"`
		Skipped  int64            `json:"already_skipped,omitempty"`
		Topics   map[string]int64 `json:"topics,omitempty"`
		Warnings []string         `json:"warnings,omitempty"`
	}{tally.Due, tally.Retried, tally.Skipped, tally.Topics, warnings}, err
}

func skipDeadLetters(c *call) (any, error) {
	tally, warnings, err := c.settleLetters(true)
	return struct {
		Skipped  int64            `json:"skipped"`
		Earlier  int64            `json:"already_skipped"`
		Retried  int64            `json:"already_retried"`
		Topics   map[string]int64 `json:"topics,omitempty"`
		Warnings []string         `json:"warnings,omitempty"`
	}{tally.Due, tally.Skipped, tally.Retried, tally.Topics, warnings}, err
}

// settleLetters retries or skips what the request selects. It returns the counts and the warnings.
func (c *call) settleLetters(skip bool) (tally queue.Tally, _ []string, _ error) {
	group, err := c.name("group")
	if err != nil {
		return tally, nil, err
	}
	selected, err := c.selectedLetters()
	if err != nil {
		return tally, nil, err
	}

	// A run holds copies of records, and without an index a ledger, which can exceed every budget. Only a
	// caller that may write can keep the others waiting for that. The queue checks the right to write marks.
	if !skip && (selected.All() || len(selected.Positions) > 0) {
		if err := c.authorize(kmsg.Produce, acl.Write, acl.Topic(queue.RetryTopic(group))); err != nil {
			return tally, nil, err
		}
	}
	q := c.queue(group)
	q.AwaitTurn = func() error { return c.await(c.api.retries, 1) }

	settle, verb, code := q.Retry, "retry", "NOT_RETRIED"
	if skip {
		settle, verb, code = q.Skip, "skip", "NOT_SKIPPED"
	}

	tally.Skip = skip
	var failed adminclient.Failures
	err = settle(c.ctx, selected, func(letter queue.Letter) {
		tally.Add(letter)
		if selected.Fails(letter) {
			failed.Add(errors.New(letter.Problem), "cannot %s %s", verb, letter.Position)
		}
	})

	switch {
	case err != nil && !tally.Empty():
		err = fmt.Errorf("%w; it is safe to repeat the request, which has %v", err, tally)
	case err == nil && failed.Err() != nil:
		lines := append(warnings(failed.Summary()), q.Warnings...)
		err = newError(http.StatusUnprocessableEntity, code, "%v: %s", tally, strings.Join(lines, "; "))
	}
	return tally, q.Warnings, queueError(err)
}

// selectedLetters reads the body of a retry or a skip.
func (c *call) selectedLetters() (queue.Selection, error) {
	var body struct {
		Positions []string `json:"positions"`
		All       bool     `json:"all"`
		Topics    []string `json:"topics"`
		Force     bool     `json:"force"`
	}
	if err := c.decode(&body, smallBodyBytesMax); err != nil {
		return queue.Selection{}, err
	}
	if body.All == (len(body.Positions) > 0) || len(body.Positions) > limitMax {
		return queue.Selection{}, badRequest("either 1 to %d positions or all is required", limitMax)
	}
	if !body.All && len(body.Topics) > 0 {
		return queue.Selection{}, badRequest("topics requires all")
	}

	selected := queue.Selection{Topics: body.Topics, Force: body.Force}
	for _, text := range body.Positions {
		if err := selected.Add(text); err != nil {
			return selected, queueError(err)
		}
	}
	return selected, nil
}
