package recordfmt

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// envelope is the JSON form of a record, with the field names of kcat -J.
type envelope struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// TimestampType is "create" for the producer's time and "logappend" for the broker's.
	TimestampType string             `json:"tstype"`
	Timestamp     int64              `json:"ts"`                // Unix milliseconds
	Headers       []recordjson.Bytes `json:"headers,omitempty"` // name, value, name, value, ...
	Key           recordjson.Bytes   `json:"key"`
	Payload       recordjson.Bytes   `json:"payload"`
}

func appendJSON(dst []byte, r *kgo.Record) []byte {
	e := envelope{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, TimestampType: "create", Timestamp: r.Timestamp.UnixMilli(),
		Key: r.Key, Payload: r.Value,
	}
	if r.Attrs.TimestampType() == 1 {
		e.TimestampType = "logappend"
	}
	for _, h := range r.Headers {
		e.Headers = append(e.Headers, recordjson.Bytes(h.Key), h.Value)
	}
	text, err := recordjson.MarshalLine(e)
	invariant.Check(err == nil, "encode record as JSON: %v", err)
	return append(dst, text...)
}
