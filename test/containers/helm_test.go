//go:build containers && linux

package containers_test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

const chart = "packaging/helm/oncemq"

// startControlPlane starts Kubernetes with one node and no kubelet, and returns its directory.
func startControlPlane(t *testing.T) string {
	// Reading the chart's directories makes a change invalidate the test cache.
	_ = fs.WalkDir(os.DirFS(repository), chart, func(string, fs.DirEntry, error) error { return nil })

	// The Jobs run the binary, and Go needs the real HOME for its caches.
	if _, err := brokerproc.Build(t.Context(), workDir); err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	t.Setenv("HOME", dir)
	t.Setenv("KUBECONFIG", dir+"/kubeconfig")
	cmd := exec.Command("bash", "-c", ostest.ReadText(t, "testdata/control-plane.sh"))
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		if t.Failed() {
			t.Log(run(t, "", "sh", "-c", "tail "+dir+"/*.log"))
		}
	})
	await(t, "start of Kubernetes", func() error { _, err := os.Stat(dir + "/ready"); return err })
	runJobs(t, dir)
	return dir
}

// setReady reports a pod's readiness as its kubelet would.
func setReady(pod, status string) error {
	_, err := try("", "kubectl", "patch", "pod", pod, "--subresource=status", "-p",
		`{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "`+status+`"}]}}`)
	return err
}

// awaitRollout acts as the kubelet for the scheduled pods, until all are updated and ready.
func awaitRollout(t *testing.T) {
	t.Helper()
	await(t, "rollout", func() error {
		for line := range strings.Lines(run(t, "", "kubectl", "get", "pods", "--no-headers", "--field-selector=spec.nodeName=node")) {
			if pod := strings.Fields(line)[0]; strings.Contains(line, "Terminating") {
				run(t, "", "kubectl", "delete", "pod", pod, "--force")
			} else if err := setReady(pod, "True"); err != nil {
				return err
			}
		}
		return contains(run(t, "", "kubectl", "rollout", "status", "statefulset/oncemq", "--watch=false"), "update complete")
	})
}

func TestChartGrowsAndShrinksOnOneKubernetesNode(t *testing.T) {
	dir := startControlPlane(t)
	upgrade := func(values string) error {
		_, err := try("", "helm", "upgrade", "--install", "oncemq", chart, "--set", "founders=1,minReadySeconds=0,"+values)
		return err
	}
	const grown = "antiAffinity=preferred,"
	for _, values := range []string{"replicas=1", grown + "replicas=3", grown + "replicas=4"} {
		if err := upgrade(values); err != nil {
			t.Fatal(err)
		}
		awaitRollout(t)
	}
	if err := contains(fmt.Sprint(upgrade(grown+"replicas=3")), "oncemq-3 is still a node"); err != nil {
		t.Fatal(err)
	}

	// The exit of a decommissioned node is reported only after Helm has seen its pod ready.
	before := len(ostest.ReadText(t, dir+"/audit"))
	done := make(chan error, 1)
	go func() { done <- upgrade(grown + "replicas=3") }()
	await(t, "Helm's lookup", func() error { return contains(ostest.ReadText(t, dir+"/audit")[before:], "/pods/oncemq-3") })
	if err := setReady("oncemq-3", "False"); err != nil {
		t.Error(err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}

	// The default still keeps the pods apart.
	run(t, "", "helm", "install", "oncemq-strict", chart)
	await(t, "a pending pod", func() error {
		return contains(run(t, "", "kubectl", "get", "pods", "-l", "app.kubernetes.io/instance=oncemq-strict", "-o", "json"), "anti-affinity rules")
	})
}
