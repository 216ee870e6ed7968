package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// changeLog collects the rebalance callbacks of a member.
type changeLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *changeLog) callback(how string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		l.mu.Lock()
		defer l.mu.Unlock()
		for topic, partitions := range topics {
			for _, p := range partitions {
				l.lines = append(l.lines, fmt.Sprintf("%s %s %d %d", how, topic, p, time.Now().UnixMicro()))
			}
		}
	}
}

func (l *changeLog) take([]string) (lines []string, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines, l.lines = l.lines, nil
	return lines, nil
}

// subscribe is like join, with options for the Java consumer's properties.
func subscribe(group, topics string, properties []string, changes *changeLog) (*kgo.Client, error) {
	opts := []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(strings.Split(topics, ",")...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(changes.callback("assigned")), kgo.OnPartitionsRevoked(changes.callback("revoked")),
		kgo.OnPartitionsLost(changes.callback("lost")),
	}
	if strings.HasPrefix(topics, "^") {
		opts = append(opts, kgo.ConsumeRegex())
	}
	for _, property := range properties {
		switch name, value, _ := strings.Cut(property, "="); {
		case property == "group.protocol=consumer":
			opts = append(opts, kgo.ServerSideBalancer())
		case property == "group.remote.assignor=range":
			opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
		case name == "group.instance.id":
			opts = append(opts, kgo.InstanceID(value))
		default:
			return nil, fmt.Errorf("unknown property %s", property)
		}
	}
	return client(opts...)
}
