//go:build soak && linux

package machines_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// operator is the operator's own computer, on which the clients run. Its oncemq is that of the deb.
type operator struct {
	t   *testing.T
	dir string
	deb string
}

func newOperator(t *testing.T) *operator {
	t.Helper()
	pattern, err := filepath.Abs(filepath.Join(repository, "dist/machines/*_amd64.deb"))
	debs, _ := filepath.Glob(pattern)
	if err != nil || len(debs) != 1 {
		t.Fatalf("%s matches %q (%v), want one file; run `make soak-machines`", pattern, debs, err)
	}

	o := &operator{t: t, dir: t.TempDir(), deb: debs[0]}
	o.run(fmt.Sprintf("dpkg-deb --extract %q package", o.deb))
	return o
}

// command returns a command that runs a script in bash, with the operator's files and profiles.
func (o *operator) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = o.dir
	cmd.Env = append(os.Environ(), "PATH="+o.dir+"/package/usr/bin:"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+o.dir+"/config")
	return cmd
}

// run runs a script, which must succeed, and returns its output without the last newline.
func (o *operator) run(script string) string {
	o.t.Helper()
	out, err := o.try(script)
	if err != nil {
		o.t.Fatal(err)
	}
	return out
}

func (o *operator) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(o.t.Context(), patience)
	defer cancel()

	var stderr strings.Builder
	cmd := o.command(ctx, script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}

// query runs a command with --json, and decodes its output into result.
func (o *operator) query(command string, result any) error {
	out, err := o.try(command + " --json")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}

// start runs a command until it exits or the test ends. Its output goes to NAME.out, and its errors
// go to NAME.log, which a test that fails prints.
func (o *operator) start(name, command string) *exec.Cmd {
	o.t.Helper()
	o.run("touch " + name + ".log")
	cmd := o.command(o.t.Context(), fmt.Sprintf("exec %s >%s.out 2>%[2]s.log", command, name))
	if err := cmd.Start(); err != nil {
		o.t.Fatal(err)
	}

	o.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if o.t.Failed() {
			o.t.Logf("log of %s:\n%s", name, o.read(name+".log"))
		}
	})
	return cmd
}

func (o *operator) read(file string) string {
	o.t.Helper()
	return readText(o.t, o.dir, file)
}

// awaitHealth waits until all nodes are up and all replicas in sync. It returns the cluster ID.
func (o *operator) awaitHealth() string {
	o.t.Helper()
	var status struct {
		ClusterID string `json:"cluster_id"`
		Current   bool
		Nodes     []struct{ Up bool }
		Affected  int
	}
	await(o.t, "a healthy cluster", func() error {
		if err := o.query("oncemq cluster status", &status); err != nil {
			return err
		}

		up := 0
		for _, node := range status.Nodes {
			if node.Up {
				up++
			}
		}
		if up != 3 || !status.Current || status.Affected != 0 {
			return fmt.Errorf("status = %+v", status)
		}
		return nil
	})
	return status.ClusterID
}
