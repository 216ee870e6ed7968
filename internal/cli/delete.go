package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// DeleteTopicsOptions configures DeleteTopics.
type DeleteTopicsOptions struct {
	Brokers  []string
	Names    []string // without duplicates
	IfExists bool     // a missing topic is not an error
	Yes      bool     // skip the confirmation prompt
	JSON     bool
}

// deletion is the result of deleting a topic, a consumer group or a committed offset.
type deletion struct {
	Group     string `json:"group,omitempty"`
	Topic     string `json:"topic,omitempty"`
	Partition *int32 `json:"partition,omitempty"`
	Deleted   bool   `json:"deleted"`
	Error     string `json:"error,omitempty"`
}

// String names the object of the deletion.
func (d deletion) String() string {
	switch {
	case d.Partition != nil:
		return fmt.Sprintf("offset of group %s in %s/%d", d.Group, d.Topic, *d.Partition)
	case d.Group != "":
		return "group " + d.Group
	default:
		return "topic " + d.Topic
	}
}

// errMissingResult means that a response lacks an entry for a requested item.
var errMissingResult = errors.New("missing from the broker's response")

// DeleteTopics deletes topics and prints the result for each. A failure does not stop the other
// deletions and is returned at the end.
func DeleteTopics(ctx context.Context, env Env, o DeleteTopicsOptions) error {
	n := env.reporter()
	c, err := connect(ctx, o.Brokers, n, kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	if slices.Contains(o.Names, offsetsTopic) {
		n.printf("warning: deleting %s deletes all consumer groups and all their committed offsets", offsetsTopic)
	}
	if !o.Yes {
		if err := env.confirm(ctx, "Permanently delete "+strings.Join(o.Names, ", ")+" with all records?"); err != nil {
			return err
		}
	}
	// deleting many partitions can be slow
	ctx, cancel := context.WithTimeout(ctx, 3*requestTimeout)
	defer cancel()
	defer n.watch(env.Now, waiting("deleting "+strings.Join(o.Names, ", ")))()
	responses, err := c.admin.DeleteTopics(ctx, o.Names...)
	if errors.Is(err, context.Canceled) {
		return ErrInterrupted
	}
	if err != nil {
		return fmt.Errorf("delete topics: %w", err)
	}
	list := make([]deletion, 0, len(o.Names))
	for _, name := range o.Names {
		response, ok := responses[name]
		if !ok {
			response.Err = errMissingResult
		}
		t := deletion{Topic: name, Deleted: response.Err == nil}
		if !t.Deleted && !(o.IfExists && errors.Is(response.Err, kerr.UnknownTopicOrPartition)) {
			t.Error = deletionErrorText(response)
		}
		list = append(list, t)
	}
	return printDeleted(env, list, o.JSON)
}

// deletionErrorText explains why a topic was not deleted.
func deletionErrorText(response kadm.DeleteTopicResponse) string {
	if errors.Is(response.Err, kerr.UnknownTopicOrPartition) {
		return "it does not exist"
	}
	return cmp.Or(response.ErrMessage, response.Err.Error())
}

// printDeleted prints the results and returns the failures as one error.
func printDeleted(env Env, list []deletion, asJSON bool) error {
	var failures []error
	for _, d := range list {
		var err error
		switch {
		case asJSON:
			err = PrintJSON(env.Out, d)
		case d.Deleted:
			_, err = fmt.Fprintf(env.Out, "deleted %v\n", d)
		case d.Error == "":
			_, err = fmt.Fprintf(env.Out, "%v does not exist\n", d)
		}
		if err != nil {
			return err
		}
		if d.Error != "" {
			failures = append(failures, fmt.Errorf("%v was not deleted: %s", d, d.Error))
		}
	}
	return errors.Join(failures...)
}
