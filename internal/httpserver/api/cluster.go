package api

import (
	"net/http"

	"github.com/oncemq/oncemq/internal/security"
)

func clusterRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/session", nil, getSession},
	}
}

func getSession(c *call) (any, error) {
	cfg := &c.api.cfg
	return struct {
		Principal security.Principal `json:"principal"`
		Node      int32              `json:"node"`
		Version   string             `json:"version"`
		ClusterID string             `json:"cluster_id"`
	}{c.caller.Principal, cfg.NodeID, cfg.Version, cfg.ClusterID}, nil
}
