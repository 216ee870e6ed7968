package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// versions returns the versions of the APIs and of the feature that clients need for share groups.
func (p *player) versions(arguments) string {
	resp := ask[*kmsg.ApiVersionsResponse](p, 3, &kmsg.ApiVersionsRequest{ClientSoftwareName: "conformance", ClientSoftwareVersion: "1"})

	var entries []string
	for _, api := range resp.ApiKeys {
		if 76 <= api.ApiKey && api.ApiKey <= 79 || 90 <= api.ApiKey && api.ApiKey <= 92 {
			entries = append(entries, fmt.Sprintf("%d v%d-%d", api.ApiKey, api.MinVersion, api.MaxVersion))
		}
	}
	for _, feature := range resp.FinalizedFeatures {
		if feature.Name == "share.version" {
			entries = append(entries, fmt.Sprint(feature.Name, " ", feature.MaxVersionLevel))
		}
	}
	return sorted(entries)
}

// setConfigs sets the arguments as the group's configs, and waits until the broker has applied them.
// In a value, @ stands for the scenario's name.
func (p *player) setConfigs(a arguments) string {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: p.name}
	for name, value := range a {
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: new(strings.ReplaceAll(value, "@", p.name))})
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	if code := first(ask[*kmsg.IncrementalAlterConfigsResponse](p, 1, req).Resources).ErrorCode; code != 0 {
		return outcomeOf(code, "")
	}

	p.await(func() bool {
		return !slices.ContainsFunc(p.describeConfigs(a), func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
			return c.Value == nil || *c.Value != strings.ReplaceAll(a[c.Name], "@", p.name)
		})
	})
	return "ok"
}

func (p *player) describeConfigs(a arguments) []kmsg.DescribeConfigsResponseResourceConfig {
	resource := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: p.name, ConfigNames: slices.Collect(maps.Keys(a))}
	req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{resource}}
	return first(ask[*kmsg.DescribeConfigsResponse](p, 4, req).Resources).Configs
}

// getConfigs describes the group's configs that the arguments name.
func (p *player) getConfigs(a arguments) string {
	var entries []string
	for _, c := range p.describeConfigs(a) {
		entries = append(entries, fmt.Sprintf("%s=%s %v %v", c.Name, *cmp.Or(c.Value, new("null")), c.ConfigType, c.Source))
	}
	return sorted(entries)
}

// createTopic adds the topic "u", or with the flag "dlq" the dead-letter topic dlq.SCENARIO.
func (p *player) createTopic(a arguments) string {
	if a.Has("dlq") {
		p.addTopic("dlq", "dlq."+p.name, map[string]string{"errors.deadletterqueue.group.enable": cmp.Or(a["dlq"], "true")})
	} else {
		p.addTopic("u", p.name+"-u", nil)
	}
	return "ok"
}

// deleteTopic deletes the topic "t".
func (p *player) deleteTopic(arguments) string {
	p.err = p.member.conn.DeleteTopic(p.name)
	p.await(func() bool { return !p.hasLeader(p.topics["t"], 0) })
	return "ok"
}

// grow adds a third partition to the topic "t".
func (p *player) grow(arguments) string {
	req := &kmsg.CreatePartitionsRequest{TimeoutMillis: 30_000, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: p.name, Count: 3}}}
	code := first(ask[*kmsg.CreatePartitionsResponse](p, 3, req).Topics).ErrorCode
	p.await(func() bool { return p.hasLeader(p.topics["t"], 2) })
	return outcomeOf(code, "ok")
}

func (p *player) trim(a arguments) string {
	_, p.err = p.member.conn.DeleteRecords(p.topics["t"], 0, batch.Offset(a.Number("before", -1)))
	return "ok"
}

// newBatch returns a batch of the argument "records" records. They have the keys k0, k1 and so on.
func newBatch(a arguments) rawclient.Batch {
	b := rawclient.Plain()
	b.Timestamp = time.Now().Add(-time.Duration(a.Number("hours-ago", 0)) * time.Hour).UnixMilli()
	for i := range a.Number("records", 1) {
		b.Keys = append(b.Keys, fmt.Append(nil, "k", i))
		b.Records = append(b.Records, fmt.Append(nil, "v", i))
	}
	return b
}

func (p *player) produce(a arguments) string {
	topic, index := p.partition(cmp.Or(a["in"], "t/0"))
	return p.send(rawclient.ProduceRequest(9, topic, index, newBatch(a).Bytes()))
}

func (p *player) send(req *kmsg.ProduceRequest) string {
	row := first(first(ask[*kmsg.ProduceResponse](p, int64(req.Version), req).Topics).Partitions)
	return outcomeOf(row.ErrorCode, fmt.Sprint("offset ", row.BaseOffset))
}

// transact writes a batch to t/0 in a transaction, which has the flag "commit" or "abort" or stays
// open. It waits for the marker.
func (p *player) transact(a arguments) string {
	ask[*kmsg.FindCoordinatorResponse](p, 3, &kmsg.FindCoordinatorRequest{CoordinatorKey: p.name, CoordinatorType: 1})
	producer := ask[*kmsg.InitProducerIDResponse](p, 5, &kmsg.InitProducerIDRequest{
		TransactionalID: &p.name, TransactionTimeoutMillis: 600_000, ProducerID: -1, ProducerEpoch: -1})
	if producer.ErrorCode != 0 {
		return outcomeOf(producer.ErrorCode, "")
	}

	b := newBatch(a)
	b.ProducerID, b.Epoch, b.Sequence = batch.ProducerID(producer.ProducerID), batch.Epoch(producer.ProducerEpoch), 0
	records := b.Bytes()
	records[rawclient.FieldAttributes+1] |= rawclient.AttributeTransactional
	rawclient.Seal(records)
	req := rawclient.ProduceRequest(12, p.topics["t"], 0, records)
	req.TransactionID = &p.name
	outcome := p.send(req)
	if !strings.HasPrefix(outcome, "offset") || !a.Has("commit") && !a.Has("abort") {
		return outcome
	}

	end := &kmsg.EndTxnRequest{TransactionalID: p.name, ProducerID: producer.ProducerID, ProducerEpoch: producer.ProducerEpoch, Commit: a.Has("commit")}
	code := ask[*kmsg.EndTxnResponse](p, 5, end).ErrorCode
	p.await(func() bool {
		resp := ask[*kmsg.DescribeTransactionsResponse](p, 0, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.name}})
		return !strings.HasPrefix(first(resp.TransactionStates).State, "Prepare")
	})
	return outcomeOf(code, outcome)
}

// deadLetters returns the records of the dead-letter topic, with the headers that Kafka defines.
func (p *player) deadLetters(arguments) string {
	var entries []string
	for index := range int32(2) {
		resp := ask[*kmsg.FetchResponse](p, 12, rawclient.FetchRequest(12, p.topics["dlq"], index, 0, 0))
		for _, b := range readBatches(first(first(resp.Topics).Partitions).RecordBatches) {
			for rest := b.Records; len(rest) > 0; {
				var r kmsg.Record
				if err := r.ReadFrom(rest); err != nil {
					p.err = errors.Join(p.err, err)
					break
				}
				rest = rest[len(r.AppendTo(nil)):]
				entries = append(entries, fmt.Sprintf("dlq/%d %s", index, p.formatDeadLetter(r)))
			}
		}
	}
	return sorted(entries)
}

func (p *player) formatDeadLetter(r kmsg.Record) string {
	text := fmt.Sprintf("%q:%q", r.Key, r.Value)
	if r.Key == nil && r.Value == nil {
		text = "null"
	}
	for _, h := range r.Headers {
		if name, ok := strings.CutPrefix(h.Key, "__dlq.errors."); ok {
			text += fmt.Sprintf(" %s=%q", name, strings.ReplaceAll(string(h.Value), p.name, "@"))
		}
	}
	return text
}
