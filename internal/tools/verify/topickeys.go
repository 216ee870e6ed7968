package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// keyTopicSuffix makes the name of the second topic of a run with keys.
	keyTopicSuffix = "-keys"
	// That topic starts with keyTopicPartitions, and gets one more.
	keyTopicPartitions = 3
	// keysPerCase is the number of keys that each case sends twice.
	keysPerCase = 100
)

// topicScopeConfigs returns keyConfigs with the settings that the checks need. A conflict must not
// fail its batch, whose other records are checked too. The leaders are on several nodes, so that
// keys are checked over the network.
func topicScopeConfigs() map[string]string {
	configs := map[string]string{
		settings.KeyScopeSetting:       settings.TopicScope,
		settings.KeyHeaderMatchSetting: settings.IgnoreCase,
		settings.KeyConflictSetting:    settings.DeadLetter,
		settings.PlacementSetting:      settings.PlaceSpread.String(),
	}
	maps.Copy(configs, keyConfigs)
	return configs
}

// keyCase is one way in which a key comes twice. Each case has keysPerCase keys of its own.
type keyCase int

const (
	racingCopies keyCase = iota
	addedPartition
	noRecordKey
	headerCase
	conflict
	keyCases
)

// keyTopic is the second topic of a run with keys, on which they must hold across partitions. It
// gets the originals before the load, and most copies after it, so that keys and counters have to
// survive whatever the user does to the brokers meanwhile.
type keyTopic struct {
	r     *workload.Runner
	topic workload.Topic

	// err is why nothing can be checked, and growErr why addedPartition cannot.
	err, growErr error

	mu           sync.Mutex
	acknowledged [keyCases][]history.Copy
}

// begin creates the topic, sends the originals and the racing copies, and adds a partition. Only
// the creation outlasts stop.
func (k *keyTopic) begin(ctx, stop context.Context) error {
	k.topic = k.r.Topic
	k.topic.Name += keyTopicSuffix
	k.topic.Partitions = keyTopicPartitions
	if _, err := k.r.CreateTopic(ctx, stop, k.topic, topicScopeConfigs()); errors.Is(err, workload.ErrRejected) {
		return unsupportedError{err}
	} else if err != nil {
		return err
	}

	var originals, racing []history.Copy
	for key := range int64(keyCases) * keysPerCase {
		// The batch of the conflict needs new keys too.
		if caseOf(key) != conflict || key%keysPerCase == 0 {
			originals = append(originals, history.Copy{Value: history.Value{Number: key}, Partition: int32(key % keyTopicPartitions)})
		}
		if caseOf(key) == racingCopies {
			racing = append(racing, secondCopy(key))
		}
	}
	if err := k.send(stop, KeyHeader, originals, racing); err != nil {
		return err
	}
	k.growErr = k.addPartition(stop)
	return nil
}

func caseOf(key int64) keyCase { return keyCase(key / keysPerCase) }

// secondCopy returns the copy of a key that its case sends besides the original.
func secondCopy(key int64) history.Copy {
	c := history.Copy{Value: history.Value{Number: key}, Partition: int32((key + 1) % keyTopicPartitions)}
	switch {
	case caseOf(key) == addedPartition:
		c.Partition = keyTopicPartitions
	case caseOf(key) == headerCase: // so that only the spelling differs
		c.Partition = int32(key % keyTopicPartitions)
	case key == int64(conflict)*keysPerCase:
		c.Value.Producer = 1
	}
	return c
}

// sendCopies sends the copies that begin has not sent.
func (k *keyTopic) sendCopies(ctx context.Context) error {
	var copies []history.Copy
	for key := range int64(keyCases) * keysPerCase {
		if c := caseOf(key); c != racingCopies && (c != addedPartition || k.growErr == nil) {
			copies = append(copies, secondCopy(key))
		}
	}
	return k.send(ctx, "Idempotency-Key", copies)
}

// send has a new producer for each list, and flushes them all at once. The records of headerCase
// get the header under the given spelling.
func (k *keyTopic) send(ctx context.Context, spelling string, lists ...[]history.Copy) error {
	ctx, cancel := context.WithTimeout(ctx, k.r.Admin.Timeout)
	defer cancel()
	var clients []*kgo.Client
	var failure error
	for _, list := range lists {
		client, err := NewClient(clientOptions(k.r), kgo.ManualFlushing())
		if err != nil {
			return err
		}
		defer client.Close()
		clients = append(clients, client)
		for _, c := range list {
			of, record := caseOf(c.Value.Number), CopyRecord(k.topic.Name, c.Partition, KeyHeader, c.Value)
			if of == headerCase {
				record.Headers[0].Key = spelling
			}
			if of != noRecordKey {
				record.Key = record.Headers[0].Value
			}
			client.Produce(ctx, record, func(record *kgo.Record, err error) {
				k.mu.Lock()
				defer k.mu.Unlock()
				c.Offset = batch.Offset(record.Offset)
				if failure = cmp.Or(failure, err); failure == nil {
					k.acknowledged[of] = append(k.acknowledged[of], c)
				}
			})
		}
	}
	var flushing sync.WaitGroup
	for _, client := range clients {
		flushing.Go(func() { _ = client.Flush(ctx) }) // fails only with ctx
	}
	flushing.Wait()
	k.mu.Lock()
	defer k.mu.Unlock()
	if failure = cmp.Or(failure, ctx.Err()); failure != nil {
		return fmt.Errorf("write to topic %s: %w", k.topic.Name, adminclient.Simplify(failure))
	}
	return nil
}

// CopyRecord returns the record of a history.Copy, without a record key, as TopicReader reads it.
func CopyRecord(topic string, partition int32, header string, v history.Value) *kgo.Record {
	return &kgo.Record{
		Topic: topic, Partition: partition, Value: workload.Payload(v),
		Headers: []kgo.RecordHeader{{Key: header, Value: strconv.AppendInt(nil, v.Number, 10)}},
	}
}

// addPartition adds a partition, which needs a right that the rest of a run does not.
func (k *keyTopic) addPartition(ctx context.Context) error {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis = int32(k.r.Admin.Timeout.Milliseconds())
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: k.topic.Name, Count: keyTopicPartitions + 1}}
	switch _, attempts, err := workload.Call[kmsg.Response](ctx, k.r.Admin, workload.Controller, req); {
	case errors.Is(err, kerr.InvalidPartitions) && attempts.Sent > 1: // an earlier attempt has added it
	case clientsecurity.Denied(err):
		return unsupportedError{errors.New("adding a partition needs ALTER on the topic")}
	case workload.IsFatal(err):
		return unsupportedError{fmt.Errorf("add a partition: %w", err)}
	case err != nil:
		return fmt.Errorf("add a partition: %w", err)
	}

	_, err := k.r.AwaitLeaders(ctx, k.topic.Name, keyTopicPartitions+1)
	return err
}
