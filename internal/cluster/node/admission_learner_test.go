package node

import "testing"

// Two applications overlap. The slower one has judged the old disk when the other's is admitted.
func TestOvertakenApplicationRetiresNoNewDisk(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		n := m.nodes[0]
		m.stop(1)
		m.moveTo(2)
		old := n.Topics()
		m.moveTo()
		m.returnEmpty(1)
		admitted, _ := n.Topics().Node(2)
		err := (admitter{n}).retireIfNotVoting(t.Context(), old, 2, nil, nil)
		if n.Topics().DiskRetired(admitted.Disk) || err == nil || err.Error() != "another disk was admitted at the same time" {
			t.Errorf("retireIfNotVoting on outdated metadata = %v, want a refusal that leaves the new disk alone", err)
		}
	})
}
