package api_test

import "testing"

func TestSession(t *testing.T) {
	c := shared(t)
	var got struct {
		Principal, Version string
		Node               int
		ClusterID          string `json:"cluster_id"`
	}
	c.do(t, "GET", "/v1/session", "", asHeader, "User:nobody").want(t, 200, &got)
	if got.Principal != "User:nobody" || got.Node != 1 || got.Version != "1.2.3" || got.ClusterID != c.nodes[0].Node().ClusterID() {
		t.Errorf("session = %+v", got)
	}
}
