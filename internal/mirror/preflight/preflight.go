// Package preflight examines a cluster before it is mirrored, for `oncemq mirror check`. It changes
// nothing there, and needs no destination.
package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// Level says what a finding means for the move.
type Level string

// The levels, from the most severe.
const (
	Error     Level = "error"     // something would not work
	Unchecked Level = "unchecked" // something could not be examined
	Action    Level = "action"    // something works once it is set up on OnceMQ
	Note      Level = "note"
)

var levels = []Level{Error, Unchecked, Action, Note}

// Finding is one result of the examination.
type Finding struct {
	// Level is "error" (would not work), "unchecked" (could not be examined), "action" (must be set
	// up on OnceMQ) or "note".
	Level Level `json:"level"`
	// Check is "topics", "settings", "records", "groups", "transactions", "users", "acls" or "quotas".
	Check string `json:"check"`
	// Subject names the topic, partition, group, transactional ID or user, if the finding is about one.
	Subject string `json:"subject,omitempty"`
	Message string `json:"message"` // what was found, and what to do about it
}

// Filter selects topics or groups.
type Filter struct {
	Selects func(name string) bool
	// All means that the user wants all names, so those that the source may hide are a problem.
	All bool
}

// Options configure Run.
type Options struct {
	Topics, Groups Filter
	// Overrides returns the settings of a topic that the copier will not take from the source.
	Overrides func(topic string) map[string]string
	Now       func() time.Time
	// Progress is called with each check that begins.
	Progress func(check string)
}

// probeName is a topic, group and transactional ID that should not exist. A broker checks access
// before existence, so its error shows whether the user may describe any name.
const probeName = "oncemq-mirror-check"

// examination holds the state of one Run.
type examination struct {
	Options
	source   *adminclient.Client
	leaders  *adminclient.Leaders // of the selected topics
	check    string               // the running one
	findings []Finding
}

// Run returns the findings, the most severe first. They are incomplete if ctx has ended.
func Run(ctx context.Context, source *adminclient.Client, o Options) []Finding {
	e := &examination{Options: o, source: source, leaders: source.Leaders(o.Now)}
	for _, step := range []struct {
		check string
		run   func(context.Context)
	}{
		{"topics", e.checkTopics},
		{"settings", e.checkSettings},
		{"records", e.checkRecords},
		{"groups", e.checkGroups},
		{"transactions", e.checkTransactions},
		{"users", e.checkUsersAndACLs},
		{"quotas", e.checkQuotas},
	} {
		e.check = step.check
		o.Progress(step.check)
		step.run(ctx)
	}

	slices.SortStableFunc(e.findings, func(a, b Finding) int { return slices.Index(levels, a.Level) - slices.Index(levels, b.Level) })
	return e.findings
}

func (e *examination) add(level Level, subject, format string, args ...any) {
	e.findings = append(e.findings, Finding{Level: level, Check: e.check, Subject: subject, Message: fmt.Sprintf(format, args...)})
}

// failed adds a finding unless err is nil, and reports whether it did. right is what the request
// needs, and ifDenied is the level if the user lacks it.
func (e *examination) failed(err error, subject, right string, ifDenied Level) bool {
	switch {
	case err == nil:
		return false
	case denied(err):
		e.add(ifDenied, subject, "the user lacks %s", right)
	default:
		e.add(Unchecked, subject, "%v", adminclient.Simplify(err))
	}
	return true
}

func denied(err error) bool {
	return clientsecurity.Denied(err) || errors.Is(err, kerr.TransactionalIDAuthorizationFailed)
}

// responded reports whether an error is a broker's error code.
func responded(err error) bool {
	_, ok := errors.AsType[*kerr.Error](err)
	return ok
}

// noteHidden adds a finding if probe, the error for probeName, shows that a list may be incomplete.
func (e *examination) noteHidden(probe error, kind string, wantsAll bool) {
	level := Note
	if wantsAll {
		level = Unchecked
	}

	switch {
	case denied(probe):
		e.add(level, "", "the user lacks Describe on all %s, and the source hides those that it may not describe", kind)
	case probe != nil && !responded(probe):
		e.add(level, "", "cannot tell whether the source hides %s: %v", kind, adminclient.Simplify(probe))
	}
}

// askBootstrap sends a request to the bootstrap broker. The client's own routing would look for a
// coordinator, which makes Kafka create the coordinators' topic.
func askBootstrap[Response kmsg.Response](ctx context.Context, c *adminclient.Client, req kmsg.Request) (resp Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()

	response, err := c.Kafka.SeedBrokers()[0].Request(ctx, req)
	if err != nil {
		return resp, err
	}
	return response.(Response), nil
}
