package api_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/server/request"
)

type settingList struct {
	Nodes    []int32
	Settings []struct {
		Name     string
		NoEffect bool `json:"no_effect"`
		Differs  bool
		Values   []struct {
			Node          int32
			Value, Source string
		}
	}
	Warnings []string
}

// differing returns the settings that are marked, with their values and sources.
func (l settingList) differing() (lines []string) {
	for _, s := range l.Settings {
		if s.Differs {
			lines = append(lines, fmt.Sprint(s.Name, s.Values))
		}
	}
	return lines
}

func TestSettingsShowWhereNodesDiffer(t *testing.T) {
	c := shared(t)
	alter := func(ctx context.Context, change kadm.AlterConfig) {
		altered, err := c.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{change}, 2)
		must(t, err)
		must(t, altered[0].Err)
	}
	alter(testContext(t), kadm.AlterConfig{Name: "max.connections.per.ip", Value: new("100000")})
	defer alter(testContext(t), kadm.AlterConfig{Name: "max.connections.per.ip", Op: kadm.DeleteConfig})

	var all settingList
	c.getWhole(t, "/v1/settings", &all)
	// The node IDs and the addresses differ too, but are not marked.
	want := []string{"max.connections.per.ip[{1 2147483647 DEFAULT_CONFIG} {2 100000 DYNAMIC_BROKER_CONFIG} {3 2147483647 DEFAULT_CONFIG}]"}
	if got := all.differing(); !slices.Equal(got, want) || !slices.Equal(all.Nodes, []int32{1, 2, 3}) || all.Warnings != nil {
		t.Errorf("nodes %v, differing settings %q, warnings %q; want all nodes and only %q", all.Nodes, got, all.Warnings, want)
	}
	noEffect := make(map[string]bool)
	for _, s := range all.Settings {
		noEffect[s.Name] = s.NoEffect
	}
	for name, want := range map[string]bool{"background.threads": true, "log.retention.hours": false, "listeners": false} {
		if got, ok := noEffect[name]; !ok || got != want {
			t.Errorf("%s: listed = %t, no_effect = %t; want true, %t", name, ok, got, want)
		}
	}

	cutOff := c.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		if address == request.NodeAddress(2) {
			return nil, errors.New("no route")
		}
		return c.nodes[0].Dial(ctx, s, address)
	})
	var partial settingList
	eventually(t, func() bool { // a busy node 3 may time out too
		partial = settingList{}
		cutOff.do(t, http.MethodGet, "/v1/settings", "").want(t, http.StatusOK, &partial)
		return len(partial.Nodes) > 1
	})
	if got := partial.differing(); got != nil || !slices.Equal(partial.Nodes, []int32{1, 3}) || !strings.Contains(fmt.Sprint(partial.Warnings), "node 2") {
		t.Errorf("nodes %v, differing settings %q, warnings %q; want only a warning about node 2", partial.Nodes, got, partial.Warnings)
	}
}
