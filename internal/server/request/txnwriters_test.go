package request

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func TestTransactionWritersRejectOnlyOlderConnectionsOfTheSameWriter(t *testing.T) {
	var writers TransactionWriters
	old, pair := txn.Writer{TransactionalID: "x"}, txn.Pair{ID: 7, Epoch: 3}

	for _, step := range []struct {
		name       string
		api        kmsg.Key
		writer     txn.Writer
		pair       txn.Pair
		connection txn.Connection
		want       error
	}{
		{"the first request", kmsg.Produce, old, pair, 1, nil},
		{"a newer connection", kmsg.Produce, old, pair, 2, nil},
		{"the same connection", kmsg.Produce, old, pair, 2, nil},
		{"an older connection", kmsg.Produce, old, pair, 1, txn.ErrAbandonedConnection},
		{"another API", kmsg.TxnOffsetCommit, old, pair, 1, nil},
		{"another epoch", kmsg.Produce, old, txn.Pair{ID: 7, Epoch: 4}, 1, nil},
		{"another transactional ID", kmsg.Produce, txn.Writer{TransactionalID: "y"}, pair, 1, nil},
		{"a client that raises its epoch", kmsg.Produce, txn.Writer{TransactionalID: "x", Add: true}, pair, 1, nil},
	} {
		if err := writers.Admit(step.api, step.writer, step.pair, step.connection); !errors.Is(err, step.want) {
			t.Errorf("%s: Admit = %v, want %v", step.name, err, step.want)
		}
	}
}

func TestTransactionWritersKeepAnActiveWriterWithinTheirLimit(t *testing.T) {
	var writers TransactionWriters
	admit := func(id batch.ProducerID, c txn.Connection) error {
		return writers.Admit(kmsg.Produce, txn.Writer{TransactionalID: "x"}, txn.Pair{ID: id}, c)
	}

	for round := range batch.ProducerID(3) {
		err := admit(0, 2)
		for i := range batch.ProducerID(writersMax - 1) {
			err = errors.Join(err, admit(1+round*writersMax+i, 1))
		}
		if delayed := admit(0, 1); err != nil || delayed == nil {
			t.Fatalf("round %d: the live requests got %v, and the delayed one got %v", round, err, delayed)
		}
	}

	if held := len(writers.recent) + len(writers.older); held > 2*writersMax {
		t.Errorf("%d writers are remembered, want at most %d", held, 2*writersMax)
	}
}
