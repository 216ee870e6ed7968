package queue

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// topicLog is a recordclient.Log with the errors of this package.
type topicLog struct{ recordclient.Log }

func (q *Queue) open(topic kadm.TopicDetail) *topicLog {
	return &topicLog{recordclient.Log{Topic: recordclient.TopicOf(topic), Client: q.Client, Now: q.Now, Fetch: q.Fetch}}
}

func (l *topicLog) partitions() int32 { return int32(len(l.Leaders)) }

func (l *topicLog) span(ctx context.Context, partition int32) (recordclient.Span, error) {
	span, err := l.Span(ctx, partition)
	return span, topicError(err, kmsg.ACLOperationDescribe, l.Name, "get the offsets of")
}

func (l *topicLog) read(ctx context.Context, span *recordclient.Span, visit func(*record.Record) bool) error {
	return topicError(l.Read(ctx, span, visit), kmsg.ACLOperationRead, l.Name, "read")
}
