package queue

import (
	"context"
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// This file decides whose dead letters are retried without being named.

// retryTopicsBytesMax is the broker's limit on the value of settings.RetryTopicsSetting.
const retryTopicsBytesMax = 1024

// trustedTopics returns the topics that the group is known to read, which Create has listed unless the group
// is older. Any member can subscribe to a topic of its own and reject a forged record, so one member's
// subscription proves nothing. Nor do start offsets in several topics, because that member leaves one behind.
func (q *Queue) trustedTopics(ctx context.Context, g group) (topics []string, _ error) {
	if listed := g.listedTopics(); len(listed) > 0 {
		return listed, nil
	}

	retries := RetryTopic(q.Group)
	subscribed := false
	for _, m := range g.members {
		switch {
		case !slices.ContainsFunc(m.Topics, func(topic string) bool { return topic != retries }):
		case subscribed:
			topics = slices.DeleteFunc(topics, func(topic string) bool { return !slices.Contains(m.Topics, topic) })
		default:
			topics = slices.Clone(m.Topics)
			subscribed = true
		}
	}
	if subscribed {
		return topics, nil
	}

	has, err := q.positions(ctx)
	topics = slices.DeleteFunc(topicsOf(has), func(topic string) bool { return topic == retries })
	if len(topics) > 1 {
		return nil, err
	}
	return topics, err
}

// listedTopics returns the topics in settings.RetryTopicsSetting.
func (g group) listedTopics() []string {
	return strings.FieldsFunc(g.own[settings.RetryTopicsSetting], func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// planRetryTopics adds topics to those whose dead letters are retried without being named.
func (q *Queue) planRetryTopics(ctx context.Context, p *plan, topics []string) error {
	_, requested := merge(p.set, p.kept)[settings.RetryTopicsSetting]
	listed := p.group.listedTopics()
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed, topics))))
	known := !slices.ContainsFunc(topics, func(topic string) bool { return !slices.Contains(listed, topic) })
	if requested || known || p.deadLetters == "" {
		return nil
	}
	switch err := q.checkVersion6(ctx); {
	case errors.Is(err, kerr.UnsupportedVersion):
		return nil
	case err != nil:
		return err
	}

	// A start offset proves nothing, because any member leaves one in a topic of its own.
	others := topicsOf(p.positions)
	for _, m := range p.group.members {
		others = append(others, m.Topics...)
	}
	slices.Sort(others)
	others = slices.DeleteFunc(slices.Compact(others), func(topic string) bool { return topic == RetryTopic(q.Group) || slices.Contains(all, topic) })

	value := strings.Join(all, ",")
	switch {
	case len(listed) == 0 && len(others) > 0:
		// The command may add a topic to an older queue. A first list with only that one would exclude the others.
		q.warnf("the group also reads %s, so it gets no %s, and `oncemq group retry --all` goes by the workers' subscriptions; "+
			"to list its topics, name them all here, or set that config", strings.Join(others, ", "), settings.RetryTopicsSetting)
		return nil
	case len(value) > retryTopicsBytesMax:
		q.warnf("the names of the topics exceed the %d bytes of %s, so `oncemq group retry --all` may need --topic", retryTopicsBytesMax, settings.RetryTopicsSetting)
		return nil
	case len(others) > 0:
		q.warnf("the group has also read %s; `oncemq group retry --all` leaves out its dead letters unless you add it with --topic here", strings.Join(others, ", "))
	}
	p.set[settings.RetryTopicsSetting] = value
	return nil
}
