package sharegroup

import (
	"cmp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func (s *shard) importDeliveries(d share.Deliveries) error {
	offsets := s.commitOf("t", 0, 3)
	offsets[0].Share.Deliveries = d
	rows, err := s.AlterOffsets(s.now, "g", offsets)
	return cmp.Or(append(rows, err)...)
}

func TestDeliveriesStayUntilThePartitionHasThemOrTheGroupIsReset(t *testing.T) {
	const deliveries = "copied"
	for name, end := range map[string]func(*shard, share.Position){
		"report": func(s *shard, p share.Position) { s.must(s.report("t", 0, share.Position{ID: p.ID, Start: p.Start})) },
		"reset":  func(s *shard, _ share.Position) { s.wantErr(s.alter("t", 0, 3), nil) },
	} {
		s := newShard(t)
		s.wantErr(s.importDeliveries(deliveries), nil)

		// Neither a join nor the report of an earlier state proves that the partition has them.
		s.must(s.join("t", 0, 0))
		s.must(s.report("t", 0, share.Position{ID: share.StateID{0xee}, Start: 9}))
		s.failOver()
		p := s.stored("t", 0)
		if p.Deliveries != deliveries || p.Start != 3 {
			t.Fatalf("position = %+v, want offset 3 with its deliveries", p)
		}

		end(s, p)
		s.failOver()
		if p := s.stored("t", 0); p.Deliveries != "" || p.Start != 3 {
			t.Errorf("position after a %s = %+v, want only offset 3", name, p)
		}
	}
}

func TestDeliveriesMustFitABatchOfTheCoordinator(t *testing.T) {
	s := newShard(t)
	largest := share.Deliveries(strings.Repeat("x", share.DeliveriesBytesMax))
	s.wantErr(s.importDeliveries(largest), nil)

	s.store.SetBatchLimit(share.DeliveriesBytesMax)
	s.wantErr(s.importDeliveries(largest), store.ErrMetadataTooLarge)
}

func TestDeliveriesHaveALimitOfTheirOwn(t *testing.T) {
	const fitting = 8 // in an eighth of the memory limit
	s := newShard(t)
	s.memory.Limit = 256 << 20
	s.load(nil)
	s.createTopic("wide", fitting+1)
	largest := share.Deliveries(strings.Repeat("x", share.DeliveriesBytesMax))
	put := func(index int32, d share.Deliveries) error {
		offsets := s.commitOf("wide", index, 3)
		offsets[0].Share.Deliveries = d
		rows, err := s.AlterOffsets(s.now, "g", offsets)
		s.store.TakeRecords()
		return cmp.Or(append(rows, err)...)
	}

	for index := range int32(fitting) {
		s.wantErr(put(index, largest), nil)
	}
	s.wantErr(put(fitting, "x"), store.ErrMetadataTooLarge)
	if usage := s.store.Usage(); usage > 0.01 {
		t.Errorf("deliveries take %.2f of the room for other groups", usage)
	}

	s.wantErr(put(0, largest), nil)
	s.wantErr(put(0, ""), nil)
	s.wantErr(put(fitting, largest), nil)
}
