//go:build integration

package packaging_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

type composeFile struct {
	Services map[string]struct {
		Build          struct{ Context, Dockerfile string }
		Environment    map[string]string
		Ports, Volumes []string
		Healthcheck    struct{ Test []string }
	}
	Volumes map[string]any
}

func testCompose(t *testing.T, network *localNetwork) {
	var file composeFile
	if err := yaml.Unmarshal([]byte(ostest.ReadText(t, "../../packaging/compose.yaml")), &file); err != nil {
		t.Fatal(err)
	}
	names := slices.Sorted(maps.Keys(file.Services))
	network.resolves = regexp.MustCompile("^(" + strings.Join(names, "|") + ")$")
	volumes := map[string]string{}
	for name := range file.Volumes {
		volumes[name] = t.TempDir()
	}
	var nodes []*localContainer
	published := map[string]string{} // local addresses, by address on the host
	for _, name := range names {
		s := file.Services[name]
		if _, err := os.Stat(filepath.Join("../../packaging", s.Build.Context, s.Build.Dockerfile)); err != nil {
			t.Error(err)
		}
		c := network.container(name)
		c.args = []string{"serve"} // the image's default
		for variable, value := range s.Environment {
			c.env = append(c.env, variable+"="+value)
		}
		for _, volume := range s.Volumes {
			source, target, _ := strings.Cut(volume, ":")
			c.mount(volumes[source], target)
		}
		for _, port := range s.Ports {
			parts := strings.Split(port, ":")
			if len(parts) != 3 || parts[0] != "127.0.0.1" || published["127.0.0.1:"+parts[1]] != "" {
				t.Fatalf("%s publishes %s, want a port of its own on 127.0.0.1", name, port)
			}
			published["127.0.0.1:"+parts[1]] = network.address(name, parts[2])
		}
		address := s.Environment["ONCEMQ_LISTENER_HOST_ADVERTISE"]
		if published[address] != c.localize([]string{address})[0] {
			t.Errorf("%s advertises %s to the host, but does not publish it", name, address)
		}
		c.start()
		nodes = append(nodes, c)
	}
	for _, c := range nodes {
		check := file.Services[c.host].Healthcheck.Test
		if !slices.Equal(check[:2], []string{"CMD", "/oncemq"}) {
			t.Fatalf("health check %q needs more than the binary", check)
		}
		await(t, "health check", func() error { _, err := c.tryExec(nil, check[2:]...); return err })
	}

	nodes[0].produce("3")
	// The default of the commands leads to the listener for the host.
	host := network.container(names[0])
	host.env = []string{"ONCEMQ_BOOTSTRAP=127.0.0.1:9092"}
	host.consume()
	for _, c := range nodes {
		c.checkAPI(true, true)
	}

	// A node that remembers its cluster still replaces a lost volume.
	nodes[2].stop()
	if err := errors.Join(os.RemoveAll(volumes[names[2]]), os.Mkdir(volumes[names[2]], 0o700)); err != nil {
		t.Fatal(err)
	}
	nodes[2].start()
	await(t, "health check on an empty volume", func() error { _, err := nodes[2].tryExec(nil, "health"); return err })

	nodes[2].stop()
	if _, err := os.Stat(filepath.Join(volumes[names[2]], "identity")); err != nil {
		t.Errorf("the data is not on the volume: %v", err)
	}
	if got, want := ostest.ReadText(t, filepath.Join(volumes["cluster-id"], names[2])), nodes[0].status().ClusterID+"\n"; got != want {
		t.Errorf("the remembered cluster ID is %q, want %q", got, want)
	}
	if out, err := nodes[2].tryExec(nil, file.Services[names[2]].Healthcheck.Test[2:]...); err == nil {
		t.Errorf("health check of a stopped node passed: %s", out)
	}
	nodes[1].stop()
	await(t, "health check without a majority", func() error {
		if _, err := nodes[0].tryExec(nil, file.Services[names[0]].Healthcheck.Test[2:]...); !strings.Contains(fmt.Sprint(err), "waiting for a majority") {
			return fmt.Errorf("got %q, want a failure with the reason", fmt.Sprint(err))
		}
		return nil
	})
}
