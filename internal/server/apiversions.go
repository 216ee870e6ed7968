package server

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Upper bounds on the encoded size of an ApiVersions response: the fixed part and each row.
const (
	apiVersionsBytes    = 230
	apiVersionsRowBytes = 8
)

// apiVersions handles ApiVersions v0-4 (KIP-35) from the dispatch table. From v3 it reports the
// cluster version, the consumer protocol, share groups and transactions as features (KIP-584).
func (s *Server) apiVersions(c *request.Call, req *kmsg.ApiVersionsRequest) error {
	return c.Reply(apiVersionsBytes+len(s.apis)*apiVersionsRowBytes, func() kmsg.Response {
		resp := kmsg.NewPtrApiVersionsResponse()
		if c.Version() >= 3 && !(validSoftwareName(req.ClientSoftwareName) && validSoftwareName(req.ClientSoftwareVersion)) {
			resp.ErrorCode = int16(errcode.InvalidRequest)
			return resp
		}
		view := s.Node.Topics()
		c.Session.MissedTransactions = !view.HasTransactions()
		for _, a := range s.apis {
			if advertised(a, req.ClientSoftwareName, view) {
				resp.ApiKeys = append(resp.ApiKeys, apiVersionsRow(a))
			}
		}
		// The version only rises, so it also serves as the epoch.
		version := int16(view.Version())
		resp.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{
			{Name: admin.VersionFeature, MinVersion: int16(metadata.VersionMin), MaxVersion: int16(metadata.VersionMax)},
		}
		resp.FinalizedFeaturesEpoch = int64(version)
		resp.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{{Name: admin.VersionFeature, MinVersionLevel: version, MaxVersionLevel: version}}
		addFeature(resp, admin.GroupFeature, 1)
		addFeature(resp, admin.ShareFeature, admin.ShareLevel)
		if view.HasTransactions() {
			addFeature(resp, admin.TransactionFeature, admin.TransactionLevel)
			resp.FinalizedFeaturesEpoch++ // clients ignore features unless the epoch has risen
		}
		return resp
	})
}

// addFeature reports a feature that has only one level.
func addFeature(resp *kmsg.ApiVersionsResponse, name string, level int16) {
	resp.SupportedFeatures = append(resp.SupportedFeatures,
		kmsg.ApiVersionsResponseSupportedFeature{Name: name, MinVersion: level, MaxVersion: level})
	resp.FinalizedFeatures = append(resp.FinalizedFeatures,
		kmsg.ApiVersionsResponseFinalizedFeature{Name: name, MinVersionLevel: level, MaxVersionLevel: level})
}

// advertised reports whether ApiVersions lists an API of the dispatch table.
func advertised(a api, software string, view *metadata.View) bool {
	if a.key == wire.KeyAdmin {
		return software == adminapi.SoftwareName
	}
	return !a.transactional || view.HasTransactions()
}

// unsupportedApiVersions responds to an ApiVersions request of an unsupported version without
// reading its body. The response uses v0, which every client can decode, and lists the supported
// ApiVersions versions (KIP-511).
func unsupportedApiVersions(c *request.Call, a api) error {
	c.Prefix.Version = 0
	return c.Reply(apiVersionsBytes+apiVersionsRowBytes, func() kmsg.Response {
		resp := kmsg.NewPtrApiVersionsResponse()
		resp.ErrorCode = int16(errcode.UnsupportedVersion)
		resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{apiVersionsRow(a)}
		return resp
	})
}

func apiVersionsRow(a api) kmsg.ApiVersionsResponseApiKey {
	row := kmsg.NewApiVersionsResponseApiKey()
	row.ApiKey, row.MinVersion, row.MaxVersion = int16(a.key), a.min, a.max
	return row
}

// validSoftwareName reports whether s is a valid client software name or version (KIP-511):
// letters, digits, dots and hyphens, starting and ending with a letter or digit.
func validSoftwareName(s string) bool {
	for i := range len(s) {
		switch b := s[i]; {
		case 'a' <= b && b <= 'z', 'A' <= b && b <= 'Z', '0' <= b && b <= '9':
		case (b == '.' || b == '-') && i > 0 && i < len(s)-1:
		default:
			return false
		}
	}
	return s != ""
}
