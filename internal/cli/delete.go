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

// DeleteTopicsOptions says which topics to delete.
type DeleteTopicsOptions struct {
	Brokers  []string
	Names    []string // each once
	IfExists bool     // a topic that is not there is no error
	Yes      bool     // do not ask
	JSON     bool
}

// deletion is what became of a topic, of a group, or of the offset that a group has committed for a partition, as JSON.
type deletion struct {
	Group     string `json:"group,omitempty"`
	Topic     string `json:"topic,omitempty"`
	Partition *int32 `json:"partition,omitempty"`
	Deleted   bool   `json:"deleted"`
	Error     string `json:"error,omitempty"`
}

// String names what was to be deleted.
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

// errNoAnswer stands in for the answer that is missing in a response.
var errMissingResult = errors.New("the broker did not say what became of it")

// DeleteTopics deletes topics with all their records, and prints what became of each. One that cannot be deleted hinders
// no other, and is an error at the end.
func DeleteTopics(ctx context.Context, env Env, o DeleteTopicsOptions) error {
	n := env.reporter()
	c, err := connect(ctx, o.Brokers, n, kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	if slices.Contains(o.Names, offsetsTopic) {
		n.printf("warning: with %s go all consumer groups and all their committed offsets", offsetsTopic)
	}
	if !o.Yes {
		if err := env.confirm(ctx, "Delete "+strings.Join(o.Names, ", ")+" with all records, for ever?"); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*requestTimeout) // a broker may take its time for many partitions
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

// deletionFault says for a person why a topic was not deleted.
func deletionErrorText(response kadm.DeleteTopicResponse) string {
	if errors.Is(response.Err, kerr.UnknownTopicOrPartition) {
		return "it does not exist"
	}
	return cmp.Or(response.ErrMessage, response.Err.Error())
}

// printDeleted prints what was done, and returns what was not.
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
