package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// HeldKey is a key of an ordered queue that waits for an operator, with its failed record.
type HeldKey struct {
	// Position names the record as TOPIC:PARTITION:OFFSET, for a retry or a skip.
	Position  string `json:"position"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	adminapi.Hold
}

// RecordPosition is the place of a record. The zero value precedes all records.
type RecordPosition struct {
	TopicPartition
	Offset int64
}

// String returns TOPIC:PARTITION:OFFSET.
func (p RecordPosition) String() string {
	return fmt.Sprintf("%s:%d:%d", p.Topic, p.Partition, p.Offset)
}

// ParseRecordPosition reverses RecordPosition.String.
func ParseRecordPosition(text string) (RecordPosition, error) {
	topic, rest, _ := strings.Cut(text, ":")
	partitionText, offsetText, _ := strings.Cut(rest, ":")
	partition, partitionErr := strconv.ParseUint(partitionText, 10, 31)
	offset, offsetErr := strconv.ParseUint(offsetText, 10, 63)
	if topic == "" || partitionErr != nil || offsetErr != nil {
		return RecordPosition{}, fmt.Errorf("%.300q is not TOPIC:PARTITION:OFFSET", text)
	}
	return RecordPosition{TopicPartition{topic, int32(partition)}, int64(offset)}, nil
}

// HeldKeys returns up to limit of a described group's held keys from a position on, in the order of their
// positions and with their record keys. next is where the following ones begin, or nil if none do. With an
// error, the list has the keys before the partition that has failed.
func (c *Client) HeldKeys(ctx context.Context, g *Group, from RecordPosition, limit int) (list []HeldKey, next *RecordPosition, _ error) {
	for _, p := range g.Partitions {
		at := RecordPosition{TopicPartition: TopicPartition{p.Topic, p.Partition}}
		order := cmp.Or(cmp.Compare(p.Topic, from.Topic), cmp.Compare(p.Partition, from.Partition))
		if order == 0 {
			at.Offset = from.Offset
		}

		for more := p.Held > 0 && order >= 0; more; {
			if len(list) == limit {
				return list, &at, nil
			}

			page, err := c.Holds(ctx, adminapi.HoldsArguments{
				GroupPartition: adminapi.GroupPartition{Group: g.Group, Topic: p.Topic, Partition: p.Partition},
				From:           at.Offset,
				Limit:          min(limit-len(list), share.KeysMax),
				Keys:           true,
			})
			if err != nil {
				return list, nil, fmt.Errorf("list the held keys of group %.200q in %v: %w", g.Group, at.TopicPartition, Simplify(err))
			}

			for _, h := range page.Holds {
				at.Offset = h.Offset
				list = append(list, HeldKey{Position: at.String(), Topic: p.Topic, Partition: p.Partition, Hold: h})
				at.Offset++
			}
			more = page.More && len(page.Holds) > 0
		}
	}
	return list, nil, nil
}
