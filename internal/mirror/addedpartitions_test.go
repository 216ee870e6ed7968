package mirror_test

import "testing"

func (s *site) addPartition(topic string) {
	s.t.Helper()
	added, err := s.Admin.CreatePartitions(s.t.Context(), 1, topic)
	s.must(err)
	s.must(added.Error())
	s.connect()
}

// Partition 1 is added before the mirror exists. Partition 2 is mirrored, but the site is lost before
// the group's offsets are copied again.
func TestPromotedGroupStartsAtZeroInAddedPartitions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.produce("pay", 0, "a")
		source.commit("billing", "pay", 1)
		source.addPartition("pay")

		c := w.startCaughtUp(source, standby)
		c.stop()
		standby.wantOffsets("billing", "pay/0@1 pay/1@0")

		source.addPartition("pay")
		source.produce("pay", 2, "b")
		c = w.startCaughtUp(source, standby, selecting("", "^$"))
		c.stop()

		w.force(standby)
		standby.wantOffsets("billing", "pay/0@1 pay/1@0 pay/2@0")
	})
}

// A source that has no offset in an added partition, as Kafka has none, neither takes the start away
// nor holds up the promotion.
func TestMirrorKeepsAStartThatItsSourceLacks(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.produce("pay", 0, "a")
		source.commit("billing", "pay", 1)
		w.startCaughtUp(source, standby).stop()

		source.addPartition("pay")
		_, err := source.Admin.DeleteOffsets(t.Context(), "billing", map[string]map[int32]struct{}{"pay": {1: {}}})
		w.must(err)
		source.wantOffsets("billing", "pay/0@1")

		w.startCaughtUp(source, standby)
		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantOffsets("billing", "pay/0@1 pay/1@0")
	})
}
