package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// The kinds of violation for an acknowledged batch that the broker had to reject.
const (
	AcceptedGap        history.Kind = "accepted gap"
	AcceptedStaleEpoch history.Kind = "accepted stale epoch"
)

// probe is a batch of one record that tests a rule for sequence numbers or epochs.
type probe struct {
	what       string
	epoch      batch.Epoch // added to the producer's first one
	sequence   batch.Sequence
	rejections []error      // the correct responses; nil if the batch must be stored
	violation  history.Kind // if it is acknowledged despite those
}

// probes are the batches of one new producer, in order. A correct client sends no gap and no stale
// epoch, so the load cannot show that a broker rejects them. The stale batch is next in sequence
// under both epochs, so that only its epoch can be the reason to reject it.
var probes = []probe{
	{what: "a producer's first batch"},
	{"a batch after a sequence gap", 0, 2, []error{kerr.OutOfOrderSequenceNumber}, AcceptedGap},
	{what: "the first batch of a new epoch", epoch: 1},
	{"a batch with a stale epoch", 0, 1, []error{kerr.InvalidProducerEpoch, kerr.ProducerFenced}, AcceptedStaleEpoch},
}

// sendProbes sends the probes to a partition with the producer ID of first, and keeps the evidence
// of violations. An error means that a response proves nothing.
func (r *run) sendProbes(ctx context.Context, p *partition, first rawclient.Batch) error {
	for _, probe := range probes {
		// Each probe has a name of its own, because the history expects a name's numbers to rise.
		value := history.Value{Producer: r.names.Add(1), Number: int64(probe.sequence)}
		r.setID(value.Producer, first.ProducerID)
		b := first
		b.Epoch, b.Sequence, b.Records = b.Epoch+probe.epoch, probe.sequence, [][]byte{workload.Payload(value)}
		acknowledged, rejected := p.invoke(value)
		offset, err := produceBatch(ctx, r.Admin, r.topic, p.Partition, b.Bytes())
		if slices.ContainsFunc(probe.rejections, func(target error) bool { return errors.Is(err, target) }) {
			rejected()
			continue
		}
		r.Sent.Add(1)
		if err != nil {
			return fmt.Errorf("unexpected result for %s: %w", probe.what, err)
		}
		acknowledged(offset)
		r.Acknowledged.Add(1)
		if probe.rejections != nil {
			p.accepted = append(p.accepted, history.Evidence{
				Kind: probe.violation, Partition: p.Partition, ProducerID: b.ProducerID, Sequence: b.Sequence,
				Detail: "was acknowledged, but " + probe.what + " must be rejected",
			})
		}
	}
	return nil
}
