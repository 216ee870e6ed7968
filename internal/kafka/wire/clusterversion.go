package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// clusterVersionTag is a OnceMQ tagged field of Metadata v9 and later. In a request it is empty. In
// the response it holds the cluster version as a big-endian u16. That version decides the defaults of
// a new topic, whose creator may lack the right to describe the cluster or any config.
const clusterVersionTag = 20360

// ClusterVersionBytes is what SetClusterVersion adds to a response.
const ClusterVersionBytes = 6

// RequestClusterVersion makes req ask for the cluster version.
func RequestClusterVersion(req *kmsg.MetadataRequest) { req.UnknownTags.Set(clusterVersionTag, nil) }

// RequestsClusterVersion reports whether req asks for the cluster version.
func RequestsClusterVersion(req *kmsg.MetadataRequest) bool {
	return hasTag(&req.UnknownTags, clusterVersionTag)
}

// SetClusterVersion attaches the cluster version to a response.
func SetClusterVersion(resp *kmsg.MetadataResponse, version uint16) {
	resp.UnknownTags.Set(clusterVersionTag, binary.BigEndian.AppendUint16(nil, version))
}

// HasEarlierDefaults reports whether the response to such a request comes from a cluster below
// version 6. So does a response without a version.
func HasEarlierDefaults(resp *kmsg.MetadataResponse) bool {
	b, _ := findTag(&resp.UnknownTags, clusterVersionTag)
	return len(b) != 2 || binary.BigEndian.Uint16(b) < 6
}
