package node

import (
	"encoding/json"
	"path/filepath"
)

// A survivor that has lost committed metadata votes for no other that lacks it too, which a stopped
// node cannot know. If its order is canceled in favor of a survivor with a longer log, that one would
// count its vote and refuse the recovery. So it names itself in its questions about the order, and the
// others record that in a referral.

const referralName = "referral"

// referral is the content of the referral file. An election changes End, and so voids it.
type referral struct {
	End  logEnd `json:"end"`  // of the local metadata log
	From int32  `json:"from"` // the node that has lost entries
}

// referrer returns the request of callMetadataEnd: this node's ID if its metadata log, which has the
// given end, lacks committed entries, and otherwise 0. Release 0.2.0 sends null and ignores it.
func (n *Node) referrer(end logEnd) int32 {
	if recorded, _ := n.state.Group(metadataGroup); recorded.Doubt.Missing > end.Index {
		return n.NodeID()
	}
	return 0
}

// serveMetadataEnd serves callMetadataEnd while the metadata group is open.
func (n *Node) serveMetadataEnd(request []byte) (logEnd, error) {
	end, err := endOfLog(n.metadata.Segments())
	var from int32
	if err == nil && json.Unmarshal(request, &from) == nil && from != 0 && n.referredBy(end) == 0 {
		err = writeChecked(n.env.FS, filepath.Join(n.cfg.Dir, referralName), referral{end, from})
	}
	return end, err
}

// referredBy returns the node of the referral for a metadata log with the given end, or 0.
func (n *Node) referredBy(end logEnd) int32 {
	var r referral
	if readChecked(n.env.FS, filepath.Join(n.cfg.Dir, referralName), orderBytesMax, &r) != nil || r.End != end {
		return 0
	}
	return r.From
}
