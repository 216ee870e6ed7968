package recordclient

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// FetchBytes is the usual limit of a fetch response.
const FetchBytes = 1 << 20

// Fetch is one Fetch request.
type Fetch struct {
	// Reads are in the order in which the broker fills the response. Each is of another partition.
	Reads []Read
	// BytesMax limits the response, except for its first batch.
	BytesMax int
	// Wait is how long the broker waits for a record.
	Wait time.Duration
	// Committed selects read_committed.
	Committed bool
	// Fenced makes a leader reject a Read whose Epoch is not its own.
	Fenced bool
	// Session is nil for a fetch without one. The sender of the request must advance it.
	Session *Session
}

// Read is one partition of a Fetch, and its result.
type Read struct {
	At       adminclient.TopicPartition
	TopicID  [16]byte
	Epoch    int32
	Offset   batch.Offset
	BytesMax int

	// Response is valid if Err is nil.
	Response Response
	Err      error
}

// Send sends the request once, and completes the reads.
func (f *Fetch) Send(ctx context.Context, leader kmsg.Requestor) error {
	return f.Complete(f.Request().RequestWith(ctx, leader))
}

// Request builds the request of the reads. A caller that needs the whole response sends it itself, and
// passes the result to Complete.
func (f *Fetch) Request() *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(f.Wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = int32(f.BytesMax)
	if f.Committed {
		req.IsolationLevel = 1
	}
	if f.Session != nil {
		req.SessionID = f.Session.id
		req.SessionEpoch = f.Session.epoch
	}

	for i := range f.Reads {
		r := &f.Reads[i]
		if i == 0 || r.At.Topic != f.Reads[i-1].At.Topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: r.At.Topic, TopicID: r.TopicID})
		}

		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = r.At.Partition
		p.FetchOffset = int64(r.Offset)
		p.PartitionMaxBytes = int32(r.BytesMax)
		if f.Fenced {
			p.CurrentLeaderEpoch = r.Epoch
		}

		topic := &req.Topics[len(req.Topics)-1]
		topic.Partitions = append(topic.Partitions, p)
	}
	return req
}

// Complete gives each read its result, from the outcome of the request. It returns the error of the
// request as a whole, which all reads have too.
func (f *Fetch) Complete(resp *kmsg.FetchResponse, err error) error {
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}

	// A response names a topic either by its name or by its ID, depending on its version.
	names := make(map[[16]byte]string)
	requested := make(map[adminclient.TopicPartition]*Read, len(f.Reads))
	for i := range f.Reads {
		r := &f.Reads[i]
		r.Err = cmp.Or(err, adminclient.ErrMissingResult)
		names[r.TopicID] = r.At.Topic
		requested[r.At] = r
	}
	if err != nil {
		return err
	}

	first := true
	for _, t := range resp.Topics {
		name := cmp.Or(t.Topic, names[t.TopicID])
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if r := requested[adminclient.TopicPartition{Topic: name, Partition: p.Partition}]; r != nil {
				r.Response = Response{FetchResponseTopicPartition: p, First: first}
				r.Err = kerr.ErrorForCode(p.ErrorCode)
			}
			first = first && len(p.RecordBatches) == 0
		}
	}
	return nil
}

// Behind reports whether the read has succeeded, at an offset below the last stable one.
func (r *Read) Behind() bool { return r.Err == nil && r.Offset < r.Response.LastStable() }

// Withheld reports whether the broker has returned no records, although it has some and the response
// had room for them. Kafka does that if its tiered storage takes longer than the fetch waits.
func (r *Read) Withheld() bool {
	return r.Behind() && r.Response.First && len(r.Response.RecordBatches) == 0
}
