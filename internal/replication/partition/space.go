package partition

import "fmt"

// errMajorityFull rejects a batch that could commit only by filling a follower's disk further.
var errMajorityFull = fmt.Errorf("%w on so many followers that the others are no majority", ErrDiskFull)

// BatchesParked reports whether the replica's writes are held up by batches that do not fit on the
// disk; see raftlog.Log.BatchesParked.
func (p *Replica) BatchesParked() bool { return p.loop != nil && p.sm.raft.Log().BatchesParked() }
