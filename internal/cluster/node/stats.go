package node

// Vitals are figures of a node at one moment. Those that are counted are counted from the node's start on.
type Stats struct {
	// Producers are remembered by the partitions here, at most ProducersMax.
	Producers, ProducersMax int64
	// Expired and Evicted producers were forgotten by partitions that are, or were, led here.
	Expired, Evicted int64
	// Won is how often a replica here has become its partition's leader.
	ElectionsWon int64
	// DiskFree bytes of DiskSize can be written on the disk of the data directory; both are 0 when it does not tell. DiskFull
	// says that new batches are refused for want of room, and Parked how many partitions wait for room with what was accepted.
	DiskFree, DiskSize int64
	DiskFull           bool
	Parked             int
	// MetadataCurrent is the result of Node.MetadataCurrent.
	MetadataCurrent bool
	// Drift has this node and the peers that have reported their clocks and settings recently.
	Drift []Drift
}

// Vitals reads the figures. It asks the file system.
func (n *Node) Stats() Stats {
	v := Stats{
		Producers: n.producers.Load(), ProducersMax: int64(n.cfg.Settings.ProducersPerNode),
		Expired: n.expired.Load(), Evicted: n.evicted.Load(), ElectionsWon: n.leaders.ElectionsWon(),
		DiskFull: n.space.Full(), Parked: n.flushers.Parked(),
		MetadataCurrent: n.MetadataCurrent(), Drift: n.drift(),
	}
	if free, size, err := n.env.FS.Space(n.cfg.Dir); err == nil {
		v.DiskFree, v.DiskSize = free, size
	}
	return v
}
