package letterindex

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// scansMax limits the scans that a node serves at a time. Each holds readBytes, or one larger batch.
	scansMax  = 2
	readBytes = 256 << 10
	// pageBytes is the size of the uncompressed records after which a page ends.
	pageBytes = 8 << 20
)

// scan is the letterlog.ScanFunc of a place.
func (s *Service) scan(ctx context.Context, at place, log letterlog.Log, from batch.Offset, confirm bool) (letterlog.Page, error) {
	q := request{op: opScan, to: at.partition, group: at.group, log: log, from: from, confirm: confirm}
	if log == letterlog.Retries {
		topic, exists := s.parts.Node.Topics().ByName(letterlog.RetryTopic(at.group))
		if !exists {
			return letterlog.Page{}, nil
		}
		q.to = metadata.PartitionID{Topic: topic.ID, Partition: letterlog.RetryPartition}
	}

	r, err := s.call(ctx, q)
	r.page.History.Topic = q.to.Topic
	return r.page, err
}

// leader returns the local replica of a partition, if that believes that it leads.
func (s *Service) leader(p metadata.PartitionID) (*partition.Replica, error) {
	if replica, open := s.parts.Node.Partition(p.Topic, p.Partition); open && replica.Status().Ready {
		return replica, nil
	}
	return nil, share.ErrNotLeader
}

// serveScan reads a page of a local partition.
func (s *Service) serveScan(ctx context.Context, q request) (reply, error) {
	replica, err := s.leader(q.to)
	if err == nil && q.confirm {
		err = replica.ReadIndex(ctx)
	}
	if err != nil {
		return reply{}, err
	}

	status := replica.Status()
	p := pageBuilder{Service: s, query: q}
	p.Page = letterlog.Page{
		Start:   status.LogStart,
		Next:    max(q.from, status.LogStart),
		End:     status.HighWatermark,
		History: letterlog.History{Term: status.Term},
	}
	if p.Next >= p.End {
		return reply{page: p.Page}, nil
	}

	select {
	case s.scans <- struct{}{}:
		defer func() { <-s.scans }()
	case <-ctx.Done():
		return reply{}, context.Cause(ctx)
	}
	err = p.fill(replica)
	return reply{page: p.Page}, err
}

// pageBuilder collects the events of one scan.
type pageBuilder struct {
	*Service
	letterlog.Page
	query request
	bytes int
}

func (p *pageBuilder) full() bool {
	return p.bytes >= pageBytes || len(p.Events) >= letterlog.PageEvents
}

func (p *pageBuilder) fill(replica *partition.Replica) (err error) {
	var data []byte
	for p.Next < p.End && !p.full() {
		data, err = replica.Read(data[:0], p.Next, readBytes, true)
		switch {
		case err != nil:
			return err
		case len(data) == 0 && replica.Status().Withholding:
			return share.ErrNotLeader
		case len(data) == 0: // compaction has removed the remaining records
			p.Next = p.End
		}

		for rest := data; len(rest) > 0 && !p.full(); {
			h, err := batch.CheckCompacted(rest)
			if err != nil {
				return fmt.Errorf("%w: %w", partition.ErrCorrupt, err)
			}
			if err := p.addBatch(rest[:h.Size], h); err != nil {
				return err
			}
			rest = rest[h.Size:]
		}
	}
	return nil
}

// addBatch adds the records of a batch from p.Next on. A batch that cannot be decoded fails the scan,
// because it may hide a retry.
func (p *pageBuilder) addBatch(stored []byte, h batch.Header) error {
	from := p.Next
	p.Next = h.NextOffset()
	if h.Control() {
		p.bytes += len(stored)
		return nil
	}

	return p.parts.Decompress(stored, h, func(plain []byte) error {
		p.bytes += len(plain)
		for r, err := range record.All(plain, h) {
			switch {
			case err != nil:
				return err
			case r.Offset < from:
			case len(p.Events) >= letterlog.PageEvents:
				p.Next = r.Offset
				return nil
			default:
				p.Events = p.query.log.AppendEvents(p.Events, p.query.group, &r)
			}
		}
		return nil
	})
}
