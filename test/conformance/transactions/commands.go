package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// commands each send one request and return its outcome. scenarios.txt lists their arguments.
var commands = map[string]func(*player, arguments) string{
	"init":           (*player).initProducerID,
	"add":            (*player).addPartitions,
	"add-offsets":    (*player).addOffsets,
	"produce":        (*player).produce,
	"commit":         func(p *player, a arguments) string { return p.endTxn(a, true) },
	"abort":          func(p *player, a arguments) string { return p.endTxn(a, false) },
	"join":           (*player).join,
	"send-offset":    (*player).txnOffsetCommit,
	"commit-offset":  (*player).offsetCommit,
	"fetch-offset":   (*player).offsetFetch,
	"fetch":          (*player).fetch,
	"latest":         (*player).latest,
	"describe":       (*player).describe,
	"list":           (*player).list,
	"list-producers": (*player).describeProducers,
}

// pair returns the producer ID and epoch for a request.
func (p *player) pair(a arguments) (int64, int16) {
	id := p.id
	if a.Has("wrong-id") {
		id += 1000
	}
	return id, int16(a.Number("epoch", int64(p.epoch)))
}

// format returns a producer ID and epoch. The scenario's producer IDs are A, B and so on.
func (p *player) format(id int64, epoch int16) string {
	if !slices.Contains(p.ids, id) {
		p.ids = append(p.ids, id)
	}
	return fmt.Sprintf("%c/%d", 'A'+slices.Index(p.ids, id), epoch)
}

// adopt makes the pair of a successful response the current one, and returns the outcome.
func (p *player) adopt(code int16, id int64, epoch int16) string {
	if code != 0 || id < 0 {
		return outcomeOf(code, "ok")
	}
	p.id, p.epoch = id, epoch
	return p.format(id, epoch)
}

func (p *player) initProducerID(a arguments) string {
	req := &kmsg.InitProducerIDRequest{TransactionalID: &p.name, TransactionTimeoutMillis: int32(a.Number("timeout", 600_000)), ProducerID: -1, ProducerEpoch: -1}
	if a.Has("epoch") {
		req.ProducerID, req.ProducerEpoch = p.pair(a)
	}
	resp := ask[*kmsg.InitProducerIDResponse](p, a.Number("version", 5), req)
	return p.adopt(resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch)
}

func (p *player) addPartitions(a arguments) string {
	topic := kmsg.AddPartitionsToTxnRequestTopic{Topic: p.name, Partitions: []int32{int32(a.Number("partition", 0))}}
	req := &kmsg.AddPartitionsToTxnRequest{TransactionalID: p.name, Topics: []kmsg.AddPartitionsToTxnRequestTopic{topic}}
	req.ProducerID, req.ProducerEpoch = p.pair(a)
	if a.Has("also") {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: a["also"], Partitions: []int32{0}})
	}
	outcomes := make([]string, len(req.Topics))
	for _, t := range ask[*kmsg.AddPartitionsToTxnResponse](p, a.Number("version", 3), req).Topics {
		at := slices.IndexFunc(req.Topics, func(sent kmsg.AddPartitionsToTxnRequestTopic) bool { return sent.Topic == t.Topic })
		outcomes[at] = outcomeOf(first(t.Partitions).ErrorCode, "ok")
	}
	return strings.Join(outcomes, ", ")
}

func (p *player) addOffsets(a arguments) string {
	req := &kmsg.AddOffsetsToTxnRequest{TransactionalID: p.name, Group: p.name}
	req.ProducerID, req.ProducerEpoch = p.pair(a)
	return outcomeOf(ask[*kmsg.AddOffsetsToTxnResponse](p, a.Number("version", 3), req).ErrorCode, "ok")
}

func (p *player) endTxn(a arguments, commit bool) string {
	req := &kmsg.EndTxnRequest{TransactionalID: p.name, Commit: commit}
	req.ProducerID, req.ProducerEpoch = p.pair(a)
	resp := ask[*kmsg.EndTxnResponse](p, a.Number("version", 3), req)
	return p.adopt(resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch)
}

func (p *player) produce(a arguments) string {
	id, epoch := p.pair(a)
	b := rawclient.Idempotent(batch.ProducerID(id), batch.Epoch(epoch), batch.Sequence(a.Number("sequence", 0)), []byte("record"))
	if a.Has("other-producer") {
		b = rawclient.Plain(b.Records...)
	}
	b.Timestamp = time.Now().UnixMilli()
	records := b.Bytes()
	req := rawclient.ProduceRequest(0, p.topic, int32(a.Number("partition", 0)), records)
	if !a.Has("outside") && !a.Has("other-producer") {
		records[rawclient.FieldAttributes+1] |= rawclient.AttributeTransactional
		rawclient.Seal(records)
		if !a.Has("no-transactional-id") {
			req.TransactionID = &p.name
		}
	}
	row := first(first(ask[*kmsg.ProduceResponse](p, a.Number("version", 9), req).Topics).Partitions)
	return outcomeOf(row.ErrorCode, fmt.Sprint("offset ", row.BaseOffset))
}

// join makes the consumer group stable, with one member.
func (p *player) join(arguments) string {
	const lastWithoutMemberIDRequired = 3
	joined := ask[*kmsg.JoinGroupResponse](p, lastWithoutMemberIDRequired, &kmsg.JoinGroupRequest{
		Group: p.name, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000,
		ProtocolType: "test", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "test"}},
	})
	if p.member = joined.MemberID; joined.ErrorCode != 0 {
		return outcomeOf(joined.ErrorCode, "")
	}
	synced := ask[*kmsg.SyncGroupResponse](p, 3, &kmsg.SyncGroupRequest{Group: p.name, Generation: joined.Generation, MemberID: p.member})
	return outcomeOf(synced.ErrorCode, fmt.Sprint("generation ", joined.Generation))
}

func (p *player) txnOffsetCommit(a arguments) string {
	partition := kmsg.TxnOffsetCommitRequestTopicPartition{Partition: int32(a.Number("partition", 0)), Offset: a.Number("offset", 1), LeaderEpoch: -1}
	partition.Metadata = new(strings.Repeat("m", int(a.Number("metadata-bytes", 0))))
	req := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: p.name, Group: p.name, Generation: int32(a.Number("generation", -1)), MemberID: a["member"],
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: p.name, TopicID: p.topic.ID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{partition}}},
	}
	req.ProducerID, req.ProducerEpoch = p.pair(a)
	if req.MemberID == "joined" {
		req.MemberID = p.member
	}
	if a.Has("unknown-topic") {
		req.Topics[0].Topic, req.Topics[0].TopicID = "unknown", [16]byte{1, 2, 3}
	}
	return outcomeOf(first(first(ask[*kmsg.TxnOffsetCommitResponse](p, a.Number("version", 3), req).Topics).Partitions).ErrorCode, "ok")
}

func (p *player) offsetCommit(a arguments) string {
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Offset: a.Number("offset", 1), LeaderEpoch: -1}}
	req := &kmsg.OffsetCommitRequest{Group: p.name, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: p.name, Partitions: partitions}}}
	return outcomeOf(first(first(ask[*kmsg.OffsetCommitResponse](p, 8, req).Topics).Partitions).ErrorCode, "ok")
}

func (p *player) offsetFetch(a arguments) string {
	req := &kmsg.OffsetFetchRequest{Group: p.name, RequireStable: a.Has("stable")}
	if !a.Has("all") {
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: p.name, Partitions: []int32{int32(a.Number("partition", 0))}}}
	}
	resp := ask[*kmsg.OffsetFetchResponse](p, 7, req)
	var outcomes []string
	for _, row := range first(resp.Topics).Partitions {
		outcomes = append(outcomes, outcomeOf(row.ErrorCode, fmt.Sprint(row.Offset)))
	}
	return outcomeOf(resp.ErrorCode, fmt.Sprint(outcomes))
}

func isolationOf(a arguments) int8 {
	if a.Has("uncommitted") {
		return 0
	}
	return 1
}

func (p *player) fetch(a arguments) string {
	req := rawclient.FetchRequest(12, p.topic, int32(a.Number("partition", 0)), batch.Offset(a.Number("from", 0)), 0)
	req.IsolationLevel = isolationOf(a)
	if a.Has("one-batch") {
		req.Topics[0].Partitions[0].PartitionMaxBytes = 1
	}
	row := first(first(ask[*kmsg.FetchResponse](p, a.Number("version", 12), req).Topics).Partitions)
	var batches, aborted []string
	for rest := row.RecordBatches; len(rest) > 0; {
		var b kmsg.RecordBatch
		if b.ReadFrom(rest) != nil {
			break // a response may end in a partial batch
		}
		batches = append(batches, fmt.Sprint(b.FirstOffset, ":", kindOf(&b)))
		rest = rest[12+b.Length:] // the length counts neither itself nor the offset
	}
	for _, t := range row.AbortedTransactions {
		aborted = append(aborted, fmt.Sprintf("%c@%d", 'A'+slices.Index(p.ids, t.ProducerID), t.FirstOffset))
	}
	return outcomeOf(row.ErrorCode, fmt.Sprintf("%v aborted %v stable %d end %d", batches, aborted, row.LastStableOffset, row.HighWatermark))
}

// kindOf returns "record" for a batch of records, or the type of a marker.
func kindOf(b *kmsg.RecordBatch) string {
	const controlBit = 0x20
	if b.Attributes&controlBit == 0 {
		return "record"
	}
	var record kmsg.Record
	var key kmsg.ControlRecordKey
	if record.ReadFrom(b.Records) != nil || key.ReadFrom(record.Key) != nil {
		return "malformed"
	}
	return strings.ToLower(key.Type.String())
}

func (p *player) latest(a arguments) string {
	req := rawclient.ListOffsetsRequest(7, p.topic, int32(a.Number("partition", 0)), a.Number("timestamp", -1))
	req.IsolationLevel = isolationOf(a)
	row := first(first(ask[*kmsg.ListOffsetsResponse](p, 7, req).Topics).Partitions)
	return outcomeOf(row.ErrorCode, fmt.Sprint(row.Offset))
}

func (p *player) describe(arguments) string {
	row := first(ask[*kmsg.DescribeTransactionsResponse](p, 0, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.name}}).TransactionStates)
	if row.ErrorCode != 0 {
		return outcomeOf(row.ErrorCode, "")
	}
	var partitions []string
	for _, t := range row.Topics {
		for _, index := range t.Partitions {
			partitions = append(partitions, fmt.Sprint(strings.Replace(t.Topic, p.name, "topic", 1), "-", index))
		}
	}
	slices.Sort(partitions)
	return fmt.Sprintf("%s %s timeout %d started %t %v", row.State, p.format(row.ProducerID, row.ProducerEpoch), row.TimeoutMillis, row.StartTimestamp > 0, partitions)
}

// list leaves out the transactional IDs of other scenarios.
func (p *player) list(a arguments) string {
	req := &kmsg.ListTransactionsRequest{DurationFilterMillis: a.Number("duration", -1), TransactionalIDPattern: new(a["pattern"])}
	if a.Has("states") {
		req.StateFilters = strings.Split(a["states"], ",")
	}
	if id, _ := p.pair(a); a.Has("by-id") {
		req.ProducerIDFilters = []int64{id}
	}
	resp := ask[*kmsg.ListTransactionsResponse](p, a.Number("version", 2), req)
	var states []string
	for _, row := range resp.TransactionStates {
		if row.TransactionalID == p.name && row.ProducerID == p.id {
			states = append(states, row.TransactionState)
		}
	}
	return outcomeOf(resp.ErrorCode, fmt.Sprint(states, " unknown ", resp.UnknownStateFilters))
}

func (p *player) describeProducers(arguments) string {
	req := &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: p.name, Partitions: []int32{0}}}}
	row := first(first(ask[*kmsg.DescribeProducersResponse](p, 0, req).Topics).Partitions)
	var producers []string
	for _, a := range row.ActiveProducers {
		producers = append(producers, fmt.Sprintf("%s sequence %d open from %d", p.format(a.ProducerID, int16(a.ProducerEpoch)), a.LastSequence, a.CurrentTxnStartOffset))
	}
	return outcomeOf(row.ErrorCode, fmt.Sprint(producers))
}
