package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// DeleteTopicsOptions configures DeleteTopics.
type DeleteTopicsOptions struct {
	Brokers  Brokers
	Names    []string // without duplicates
	IfExists bool     // a missing topic is not an error
	Yes      bool     // skip the confirmation prompt
	JSON     bool
}

// deletion is the result of deleting a topic, a consumer group, a committed offset or a user.
type deletion struct {
	User      string `json:"user,omitempty"`
	Group     string `json:"group,omitempty"`
	Topic     string `json:"topic,omitempty"`
	Partition *int32 `json:"partition,omitempty"`
	Deleted   bool   `json:"deleted"`
	Error     string `json:"error,omitempty"` // the text of err
	err       error
}

// String names the object of the deletion.
func (d deletion) String() string {
	switch {
	case d.Partition != nil:
		return fmt.Sprintf("offset of group %s in %s/%d", escape.Name(d.Group), d.Topic, *d.Partition)
	case d.User != "":
		return "user " + escape.Name(d.User)
	case d.Group != "":
		return "group " + escape.Name(d.Group)
	default:
		return "topic " + d.Topic
	}
}

// DeleteTopics deletes topics and prints the result for each. A failure does not stop the other
// deletions and is returned at the end.
func DeleteTopics(ctx context.Context, env Env, o DeleteTopicsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DeleteTopicsOptions) run(ctx context.Context, env Env, c *connection) error {
	n := env.reporter()
	if slices.Contains(o.Names, adminclient.OffsetsTopic) {
		n.printf("warning: deleting %s deletes all consumer groups and all their committed offsets", adminclient.OffsetsTopic)
	}
	if !o.Yes {
		if err := env.confirm(ctx, "Permanently delete "+strings.Join(o.Names, ", ")+" with all records?"); err != nil {
			return err
		}
	}
	defer n.watch(env.Now, waiting("deleting "+strings.Join(o.Names, ", ")))()
	responses := adminclient.AskInPages(ctx, topicChangePages, o.Names, adminclient.NameBytes, func(ctx context.Context, page []string) (adminclient.Results[string, string], error) {
		responses, err := c.Admin.DeleteTopics(ctx, page...)
		got := make(adminclient.Results[string, string], len(page))
		for name, response := range responses {
			got[name] = adminclient.Result[string]{Value: response.ErrMessage, Err: response.Err}
		}
		return got, err
	})
	list := make([]deletion, 0, len(o.Names))
	for _, name := range o.Names {
		r := responses[name]
		t := deletion{Topic: name, Deleted: r.Err == nil}
		switch {
		case !errors.Is(r.Err, kerr.UnknownTopicOrPartition):
			t.err = adminclient.BrokerError(r.Err, r.Value)
		case !o.IfExists:
			t.err = errors.New("it does not exist")
		}
		list = append(list, t)
	}
	return printDeleted(env, list, o.JSON)
}

// printDeleted prints the results and returns the failures as one error.
func printDeleted(env Env, list []deletion, asJSON bool) error {
	var failed adminclient.Failures
	for _, d := range list {
		if d.err != nil {
			d.Error = adminclient.Simplify(d.err).Error()
			failed.AddChange(d.err, d, "deleted")
		}
		var err error
		switch {
		case asJSON:
			err = PrintJSON(env.Out, d)
		case d.Deleted:
			err = escape.Linef(env.Out, "deleted %v", d)
		case d.err == nil:
			err = escape.Linef(env.Out, "%v does not exist", d)
		}
		if err != nil {
			return err
		}
	}
	return failed.Err()
}
