// Package queue sets up a share group as a safe queue, and gives its failed records another try. The
// commands and the HTTP API share it. It is a Kafka client, so the caller's ACLs apply.
//
// A queue has two topics of its own. The broker copies a failed record to the dead-letter topic.
// Retry copies it from there to the retry topic, which only this group reads (retry.go). The retry topic
// is also the only evidence of such a retry: each record there names its dead letter, and none is ever
// deleted. So the retry is one write, and no crash can separate it from its evidence.
//
// A record that holds its key in an ordered queue is reopened in its own partition instead (holds.go). A
// mark in the dead-letter topic then closes its dead letter, as it does one that is skipped (marks.go). The
// broker's index of both topics tells the status of a dead letter (ledger.go).
//
// Invariants:
//
//  1. Create changes no position and no existing topic. Of the settings that the group has, it changes
//     only the list of its topics.
//  2. A dead letter is stored in the retry topic at most once, unless the caller forces it. Retry
//     looks it up before each write, and the topic's idempotency keys drop what another caller has
//     written since.
//  3. A retried record has the key, value and headers with which it failed, and one set of the
//     headers that begin with "oncemq.retry.".
//  4. Every dead letter that Retry or Skip is asked for is reported, or the call fails.
//  5. A record that has held its key never goes to the retry topic, and its dead letter is marked as
//     retried only after the hold was reopened.
package queue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// Queue is a share group with its topics. It is not safe for concurrent use.
type Queue struct {
	Client *adminclient.Client
	Group  string
	// Fetch reads records. If it is nil, Client does, without a limit on memory.
	Fetch recordclient.FetchFunc
	Now   func() time.Time
	// AwaitTurn, unless nil, is called before Retry or Skip reads dead letters. Skip, and the retry of a
	// named key, have checked the caller's right to write marks by then.
	AwaitTurn func() error

	// Warnings collects what the operations could not check, or found unsafe.
	Warnings []string
}

// RetryTopic returns the name of the topic through which a group gets its failed records again.
func RetryTopic(group string) string { return letterlog.RetryTopic(group) }

// The kinds of errors that repeating an operation does not end.
var (
	// ErrInvalid is an error in the arguments.
	ErrInvalid = errors.New("invalid argument")
	// ErrUnsuitable means that the group or a topic is not as a queue needs it.
	ErrUnsuitable = errors.New("unsuitable for a queue")
)

func errorOf(kind error, format string, args ...any) error {
	return adminclient.WithMessage(kind, fmt.Sprintf(format, args...))
}

// topicError explains the error, if any, of a request that needs an operation on a topic.
func topicError(err error, op kmsg.ACLOperation, topic, doing string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return adminclient.Denied(op, kmsg.ACLResourceTypeTopic, topic)
	case errors.Is(err, recordclient.ErrNoTopic), errors.Is(err, recordclient.ErrRecreated), errors.Is(err, recordclient.ErrKeysChanged):
		err = errorOf(ErrUnsuitable, "%v", err)
	}
	return fmt.Errorf("%s topic %s: %w", doing, topic, adminclient.Simplify(err))
}

// groupError is topicError for the group.
func (q *Queue) groupError(err error, op kmsg.ACLOperation, doing string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return adminclient.Denied(op, kmsg.ACLResourceTypeGroup, q.Group)
	}
	return fmt.Errorf("%s the group: %w", doing, adminclient.Simplify(err))
}

func (q *Queue) warnf(format string, args ...any) {
	q.Warnings = append(q.Warnings, fmt.Sprintf(format, args...))
}

// group is what the cluster knows of a share group, which need not exist.
type group struct {
	exists bool
	// members is valid unless hidden is set, because the caller may not describe all their topics.
	members []adminclient.Member
	hidden  bool
	// effective has all settings, and own those that are set on the group.
	effective, own map[string]string
}

// describeGroup fails for a consumer group.
func (q *Queue) describeGroup(ctx context.Context) (group, error) {
	described := q.Client.GroupMembers(ctx, adminclient.OneGroup(q.Group))[q.Group]
	g := group{
		exists:    !errors.Is(described.Err, adminclient.ErrNoGroup),
		members:   described.Value.Members,
		hidden:    errors.Is(described.Err, kerr.TopicAuthorizationFailed),
		effective: make(map[string]string),
		own:       make(map[string]string),
	}
	switch {
	case !g.exists:
	case described.Err != nil && !g.hidden:
		return g, q.groupError(described.Err, kmsg.ACLOperationDescribe, "describe")
	case !described.Value.IsShare():
		return g, errorOf(ErrUnsuitable, "it is a consumer group, and a name cannot also belong to a share group")
	}

	configs, err := q.Client.GroupConfigs(ctx, q.Group)
	for _, config := range configs {
		g.effective[config.Name] = config.Value
		if config.Source == "group" {
			g.own[config.Name] = config.Value
		}
	}
	return g, q.groupError(err, kmsg.ACLOperationDescribeConfigs, "read the settings of")
}

// warnUnlessSubscribed warns if the group has members, and none of them would get a retried record.
func (q *Queue) warnUnlessSubscribed(g group) {
	topic := RetryTopic(q.Group)
	subscribes := func(m adminclient.Member) bool { return slices.Contains(m.Topics, topic) }

	switch {
	case g.hidden:
		q.warnf("cannot tell whether the workers subscribe to %s, which needs DESCRIBE on all their topics", topic)
	case len(g.members) > 0 && !slices.ContainsFunc(g.members, subscribes):
		q.warnf("the workers do not subscribe to %s; retried records wait there until they do", topic)
	}
}

// checkVersion6 fails below cluster version 6, where a node may ignore marks and settings.RetryTopicsSetting.
func (q *Queue) checkVersion6(ctx context.Context) error {
	switch earlier, err := q.Client.HasEarlierDefaults(ctx); {
	case err != nil:
		return fmt.Errorf("get the cluster version: %w", adminclient.Simplify(err))
	case earlier:
		return errorOf(kerr.UnsupportedVersion, "this needs OnceMQ with cluster version 6: upgrade all nodes, then run `oncemq cluster finalize`")
	}
	return nil
}

// findTopic returns a topic's metadata, and whether it exists.
func (q *Queue) findTopic(ctx context.Context, name string) (_ kadm.TopicDetail, exists bool, _ error) {
	found := q.Client.LookupTopics(ctx, []string{name})[name]
	if errors.Is(found.Err, kerr.UnknownTopicOrPartition) {
		return found.Value, false, nil
	}
	return found.Value, found.Err == nil, topicError(found.Err, kmsg.ACLOperationDescribe, name, "get the metadata of")
}

// topicSettings returns the effective settings of a topic, and fails for a mirror.
func (q *Queue) topicSettings(ctx context.Context, name string) (settings.Values, error) {
	configs := q.Client.NonDefaultConfigs(ctx, []string{name})[name]
	if configs.Err != nil {
		return settings.Values{}, topicError(configs.Err, kmsg.ACLOperationDescribeConfigs, name, "read the settings of")
	}

	// A mirror that this request misses still rejects every write.
	if mirrors, _ := q.Client.MirrorStatuses(ctx, name); mirrors[name] != nil {
		return settings.Values{}, errorOf(ErrUnsuitable, "topic %s is a mirror, which is read-only until `oncemq mirror promote`", name)
	}

	values := settings.Defaults().ForTopic(configs.Value)
	values.Keys = settings.TopicKeys(configs.Value)
	return values, nil
}
