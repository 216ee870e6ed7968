package groupconfigs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/mirror/access"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// This file finds what a share group needs on the destination besides its configs.

// prefixWait limits the wait for one broker's settings, so that a paused node delays no checkpoint.
const prefixWait = 2 * time.Second

// startedQueue is a share group with offsets in a copied topic. One without may belong to an
// application that this copier leaves out.
type startedQueue struct {
	name    string
	topics  []string          // those that it reads
	own     map[string]string // its configs on the source
	letters string            // its dead-letter topic, or ""
	retries string            // its retry topic, or ""
}

func startedQueues(s Subject, wanted configsByGroup) (queues []startedQueue) {
	for _, name := range slices.Sorted(maps.Keys(s.Groups)) {
		g := s.Groups[name]
		if !g.Share || len(g.Topics) == 0 {
			continue
		}

		q := startedQueue{name: name, topics: g.Topics, own: wanted[name].Value.own}
		q.letters = q.own[settings.DeadLetterTopicSetting]
		if topic := queue.RetryTopic(name); s.OnSource(topic) {
			q.retries = topic
		}
		queues = append(queues, q)
	}
	return queues
}

func (c *Comparer) compareQueues(ctx context.Context, s Subject, wanted configsByGroup) ([]difference.Difference, error) {
	queues := startedQueues(s, wanted)
	found, err := c.findMissingTopics(ctx, s, queues)

	queues = slices.DeleteFunc(queues, func(q startedQueue) bool { return q.letters == "" })
	if len(queues) == 0 {
		return found, err
	}
	found = append(found, c.findRejectedNames(ctx, queues)...)

	if s.WithACLs {
		return found, err
	}
	denied, ownerErr := c.findDeniedOwners(ctx, queues)
	return append(found, denied...), cmp.Or(err, ownerErr)
}

// findMissingTopics looks for the queues' own topics that this copier leaves out. Each may be another
// copier's mirror, or an ordinary topic of the destination.
func (c *Comparer) findMissingTopics(ctx context.Context, s Subject, queues []startedQueue) (found []difference.Difference, err error) {
	var unselected []string
	for _, q := range queues {
		unselected = append(unselected, q.letters, q.retries)
	}
	unselected = slices.DeleteFunc(unselected, func(topic string) bool { return topic == "" || s.Selected(topic) })
	slices.Sort(unselected)
	takesLetters := describeTopics(ctx, c.destination, slices.Compact(unselected))

	check := func(q startedQueue, role, topic string) {
		described, asked := takesLetters[topic]
		subject := fmt.Sprintf("%s, the %s topic of share group %q,", escape.Name(topic), role, q.name)

		switch {
		case !asked:
		case errors.Is(described.Err, kerr.UnknownTopicOrPartition):
			found = append(found, difference.New(adminapi.RecordsDiffer, "", "%s has no mirror: select it, and allow Describe on the source", subject))
		case clientsecurity.Denied(described.Err):
			found = append(found, difference.New(adminapi.RecordsDiffer, "", "%s may have no mirror: select it, or allow DescribeConfigs on it on the destination", subject))
		case described.Err != nil:
			err = cmp.Or(err, fmt.Errorf("read the settings of topic %s on the destination: %w", escape.Name(topic), adminclient.Simplify(described.Err)))
		case topic == q.letters && !described.Value:
			found = append(found, differs("%s lacks %s=true on the destination", subject, settings.DeadLetterQueueSetting))
		}
	}
	for _, q := range queues {
		check(q, "dead-letter", q.letters)
		check(q, "retry", q.retries)
	}
	return found, err
}

// describeTopics returns whether each topic admits dead letters.
func describeTopics(ctx context.Context, c *adminclient.Client, topics []string) adminclient.Results[string, bool] {
	admits := func(config kadm.Config) bool {
		return config.Key == settings.DeadLetterQueueSetting && config.MaybeValue() == "true"
	}

	return adminclient.TopicConfigs(ctx, c, topics, func(t kadm.ResourceConfig) (bool, error) {
		return slices.ContainsFunc(t.Configs, admits), t.Err
	})
}

// findRejectedNames compares the dead-letter topics with the prefix that the destination requires.
func (c *Comparer) findRejectedNames(ctx context.Context, queues []startedQueue) (found []difference.Difference) {
	ctx, cancel := context.WithTimeout(ctx, prefixWait)
	defer cancel()
	prefix, known := queue.DeadLetterPrefix(ctx, c.destination)

	for _, q := range queues {
		if known && !strings.HasPrefix(q.letters, prefix) {
			found = append(found, differs("%s, the dead-letter topic of share group %q, does not start with the destination's %s (%q): change that setting",
				escape.Name(q.letters), q.name, queue.PrefixSetting, prefix))
		}
	}
	return found
}

// findDeniedOwners finds the queues whose dead letters would wait for an ACL of the destination.
func (c *Comparer) findDeniedOwners(ctx context.Context, queues []startedQueue) (found []difference.Difference, _ error) {
	if !slices.ContainsFunc(queues, func(q startedQueue) bool { return len(q.owners()) > 0 }) {
		return nil, nil
	}
	allows, err := access.ReadAuthorizer(ctx, c.destination)
	if err != nil {
		return nil, fmt.Errorf("read the rights on the destination: %w", err)
	}

	for _, q := range queues {
		for _, owner := range q.owners() {
			op, topic := acl.Write, q.letters
			if i := slices.IndexFunc(q.topics, func(topic string) bool { return !allows(owner, acl.Read, acl.Topic(topic)) }); i >= 0 {
				op, topic = acl.Read, q.topics[i]
			}

			if !allows(owner, op, acl.Topic(topic)) {
				found = append(found, differs("the dead letters of share group %q would wait, because their owner %s lacks %v on topic %s on the destination",
					q.name, escape.Name(string(owner.Principal)), op, escape.Name(topic)))
			}
		}
	}
	return found, nil
}

// owners returns the clients with whose rights the broker writes the queue's dead letters.
func (q startedQueue) owners() (owners []acl.Client) {
	for _, setting := range letterSettings {
		if owner, owned := acl.ParseOwnerNote(q.own[setting], q.own[adminapi.OwnerConfig(setting)]); owned {
			owners = append(owners, owner)
		}
	}
	return slices.Compact(owners)
}
