package sim

import (
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// volume is one of the disks that a node has had.
type volume struct {
	id metadata.ID
	// admitted is the first incarnation that it may open, or 0 before its admission.
	admitted uint32
	files    *memfs.FS // while it is out of the machine
	// until is when the first disk of a node starts to join, or else when a disk that the metadata
	// does not have for the node is taken out again.
	until time.Duration
}

func (n *node) address() string { return fmt.Sprintf("node%d:9192", n.id) }

// addVolume gives the node another disk, which is empty.
func (n *node) addVolume() *volume {
	v := &volume{id: metadata.ID{3, byte(n.id), byte(len(n.volumes))}, files: memfs.New()}
	n.volumes = append(n.volumes, v)
	return v
}

// mount powers the machine off and changes its disk.
func (n *node) mount(v *volume) {
	w := n.world
	n.powerOff()
	n.freeDisk()
	n.volume.files = n.disk.CrashClone(w.swarm.Unsynced, w.rng)
	n.volume, n.disk = v, v.files
	n.boot++
	v.until = w.now + w.between(time.Second, 6*time.Second)
	w.trace.add(w.now, "node %d gets disk %d", n.id, v.id[2])
}

// wipe gives a running node an empty disk, and sometimes a second node as well.
func (n *node) wipe() {
	w := n.world
	if n.process == nil || w.healed {
		return
	}
	n.mount(n.addVolume())
	if w.chance(300) {
		w.after(w.between(0, time.Second), w.nodes[w.rng.IntN(len(w.nodes))].wipe)
	}
}

// returnDisk starts a node on one of its retired disks.
func (n *node) returnDisk() {
	w := n.world
	first := w.rng.IntN(len(n.volumes))
	for i := range n.volumes {
		if v := n.volumes[(first+i)%len(n.volumes)]; n.process != nil && v != n.volume && v.admitted > 0 {
			n.mount(v)
			w.counts[disksReturned]++
			n.restart()
			return
		}
	}
}

// removed reports whether the node has left the cluster.
func (n *node) removed() bool {
	record, _ := n.world.view().Node(int32(n.id))
	return record.State == metadata.NodeRemoved
}

// tendDisk asks for the admission of an empty disk. If the disk is not admitted in time, or is
// retired, an operator puts in the one that the metadata has.
func (n *node) tendDisk() {
	w, v := n.world, n.volume
	record, joined := w.view().Node(int32(n.id))
	due := w.now >= v.until || w.healed
	switch {
	case !joined && due:
		w.command(&metadata.JoinNode{Node: int32(n.id), Disk: v.id, Address: n.address()}, nil)
	case !joined:
	case n.removed():
		n.powerOff()
	case record.Disk == v.id && v.admitted == 0:
		if v.admitted = record.Admitted; v != n.volumes[0] {
			w.counts[disksReplaced]++
		}
		n.restart()
	case record.Disk == v.id:
	case due:
		n.mount(n.volumes[record.Disk[2]])
		w.after(0, n.restart)
	case v.admitted == 0:
		n.askAdmission(record.Disk)
	}
}

func (n *node) askAdmission(old metadata.ID) {
	w := n.world
	c := &metadata.ReplaceDisk{Node: int32(n.id), Old: old, New: n.volume.id, Address: n.address()}
	for _, other := range w.nodes {
		if other != n && other.process == nil && !other.removed() {
			c.Down = append(c.Down, int32(other.id))
		}
	}
	w.command(c, func(rejected error) {
		if errors.Is(rejected, metadata.ErrMajorityAtRisk) {
			w.counts[disksRejected]++
		}
	})
}
