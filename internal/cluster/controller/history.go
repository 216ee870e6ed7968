package controller

import (
	"crypto/sha256"
	"errors"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// maxHistory is how many applied metadata commands a replica remembers to deduplicate retries.
const maxHistory = 4096

// ErrOutcomeUnknown means that an earlier attempt may have applied a metadata command, and that a
// retry could apply it twice.
var ErrOutcomeUnknown = errors.New("the metadata change may or may not have been applied")

// commandDigest identifies a metadata command by its encoded bytes.
type commandDigest [sha256.Size]byte

// commandHistory holds the most recently applied metadata commands. Every replica builds it from
// the log, so a new leader recognizes a command that the previous leader committed.
type commandHistory struct {
	// since is the index after which every applied command is known.
	since  raftid.Index
	order  []appliedCommand // oldest first, at most maxHistory
	latest map[commandDigest]appliedCommand
}

type appliedCommand struct {
	digest          commandDigest
	index           raftid.Index
	rejected        error
	producerIDBlock uint32
}

func newCommandHistory(since raftid.Index) commandHistory {
	return commandHistory{since: since, latest: make(map[commandDigest]appliedCommand)}
}

func (h *commandHistory) record(digest commandDigest, index raftid.Index, result metadata.Result) {
	applied := appliedCommand{digest: digest, index: index, rejected: result.Rejected, producerIDBlock: result.ProducerIDBlock}
	h.order, h.latest[digest] = append(h.order, applied), applied
	if len(h.order) <= maxHistory {
		return
	}
	oldest := h.order[0]
	h.order, h.since = h.order[1:], oldest.index
	if h.latest[oldest.digest].index == oldest.index {
		delete(h.latest, oldest.digest)
	}
}

// lookup returns the outcome of a command that was, or may have been, applied after an index. found
// is false only if it certainly was not.
func (h *commandHistory) lookup(digest commandDigest, after raftid.Index) (o outcome, found bool) {
	if applied, ok := h.latest[digest]; ok && applied.index > after {
		return outcome{result: metadata.Result{Rejected: applied.rejected, ProducerIDBlock: applied.producerIDBlock}}, true
	}
	if after < h.since {
		return outcome{err: ErrOutcomeUnknown}, true
	}
	return outcome{}, false
}
