package classic

const (
	// spareBytesMax limits the metadata of all groups that no record needs: each member's for all
	// protocols but its largest.
	spareBytesMax = 64 << 20
	// protocolsMax limits the protocols of one member. Real clients have a few.
	protocolsMax = 100_000
	// idSuffixMax is an upper bound on what a member ID adds to a client ID or instance ID.
	idSuffixMax = 64
)

// footprint is the memory of a member without its assignment, in bytes.
type footprint struct {
	size  int // upper bound on its part of the group's record
	spare int // see spareBytesMax
}

func footprintOf(j *Join) footprint {
	prefix := len(j.ClientID)
	if j.Instance != nil {
		prefix = max(prefix, len(*j.Instance))
	}
	// A member that rejoins keeps its IDs. The record may name it as member, instance and leader.
	size := 100 + 3*max(len(j.Member), prefix+idSuffixMax) + len(j.ClientID) + len(j.ClientHost)
	largest, total := 0, 0
	for _, p := range j.Protocols {
		size += 30 + len(p.Name)
		largest, total = max(largest, len(p.Metadata)), total+len(p.Metadata)
	}
	return footprint{size + largest, total - largest}
}

// recordLimit returns the bytes that a group's members and assignments may take together. The
// record holds each member's metadata for the selected protocol and its assignment.
func (g *Groups) recordLimit(group, protocolType string) int {
	const headers = 256 // of the batch, the record and the group
	return g.BatchLimit() - headers - len(group) - len(protocolType)
}

// membersLimit returns the bytes that a group's members may take. A quarter of the record is left
// for the assignments, so that a group that has formed can also sync.
func (g *Groups) membersLimit(j *Join) int {
	return g.recordLimit(j.Group, j.ProtocolType) - g.BatchLimit()/4
}

// fitsRecord reports whether a group's record can hold the given assignment of each member.
func (g *Groups) fitsRecord(gr *group, assignment func(*member) []byte) bool {
	size := gr.size
	for m := range gr.members.all() {
		size += len(assignment(m))
	}
	return size <= g.recordLimit(gr.name, gr.protocolType)
}
