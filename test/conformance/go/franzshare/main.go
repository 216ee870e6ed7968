// Command franzshare drives franz-go's share consumer for test/conformance, whose shareworker.go
// defines the commands.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

const pollTimeout = 100 * time.Millisecond

var ackTypes = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckRenew}

// worker is a member of a share group.
type worker struct {
	client  *kgo.Client
	taken   []*kgo.Record
	renewed []*kgo.Record

	mu       sync.Mutex
	failures []error // of acknowledgments, since the last confirm
}

// sessionLogger logs franz-go's warnings, and its lines about share sessions at any level. After it has
// reset a session, as when a fetch takes 5 s longer than its wait, the client itself fails the
// acknowledgments of older records with INVALID_SHARE_SESSION_EPOCH.
type sessionLogger struct{}

func (sessionLogger) Level() kgo.LogLevel { return kgo.LogLevelDebug }

func (sessionLogger) Log(level kgo.LogLevel, message string, attributes ...any) {
	if level <= kgo.LogLevelWarn || strings.Contains(message, "share session") || strings.Contains(message, "failed") {
		log.Println(level, message, attributes)
	}
}

func main() {
	workers := make(map[string]*worker)
	dialogue.Serve(map[string]dialogue.Command{
		"version": dialogue.Version("github.com/twmb/franz-go"),
		"share": func(args []string) (_ []string, err error) {
			workers[args[0]], err = start(args[1], args[2], dialogue.Number(args[4]), dialogue.Number(args[5]))
			return nil, err
		},
		"take":    func(args []string) ([]string, error) { return workers[args[0]].take() },
		"confirm": func(args []string) ([]string, error) { return workers[args[0]].confirm() },
		"settle": func(args []string) ([]string, error) {
			workers[args[0]].settle(args[1:])
			return nil, nil
		},
		"close": func(args []string) ([]string, error) {
			workers[args[0]].client.Close()
			return nil, nil
		},
	})
}

func start(group, topics string, limit, waitMillis int64) (w *worker, err error) {
	w = new(worker)
	opts := []kgo.Opt{
		kgo.SeedBrokers(dialogue.Brokers()...), kgo.ShareGroup(group), kgo.ConsumeTopics(strings.Split(topics, ",")...),
		kgo.ClientID(group), kgo.ShareAckCallback(w.acknowledged), kgo.WithLogger(sessionLogger{}),
	}
	if limit > 0 {
		opts = append(opts, kgo.ShareMaxRecords(int32(limit)), kgo.ShareMaxRecordsStrict())
	}
	if waitMillis > 0 {
		opts = append(opts, kgo.FetchMaxWait(time.Duration(waitMillis)*time.Millisecond))
	}
	w.client, err = kgo.NewClient(opts...)
	return w, err
}

func (w *worker) acknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := results.Error(); err != nil {
		w.failures = append(w.failures, err)
	}
}

// take returns renewed records again, as the Java client does.
func (w *worker) take() (lines []string, err error) {
	w.taken = w.renewed
	w.renewed = nil
	if len(w.taken) == 0 {
		ctx, cancel := context.WithTimeout(context.Background(), pollTimeout)
		defer cancel()
		fetches := w.client.PollFetches(ctx)
		if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return nil, err
		}
		w.taken = fetches.Records()
	}

	for _, r := range w.taken {
		lines = append(lines, fmt.Sprintf("%s %d %d %d %s", r.Topic, r.Partition, r.Offset, r.DeliveryCount(), r.Value))
	}
	return lines, nil
}

func (w *worker) settle(types []string) {
	for i, r := range w.taken {
		r.Ack(ackTypes[types[i]])
		if types[i] == "renew" {
			w.renewed = append(w.renewed, r)
		}
	}
}

func (w *worker) confirm() (lines []string, _ error) {
	if err := w.client.FlushAcks(context.Background()); err != nil {
		return nil, err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, err := range w.failures {
		lines = append(lines, fmt.Sprint("failed ", err))
	}
	w.failures = nil
	return lines, nil
}
