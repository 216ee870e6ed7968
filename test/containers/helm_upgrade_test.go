//go:build containers && linux

package containers_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
)

var (
	installChart = flag.String("install-chart", chart, "directory of the chart that the upgrade tests install")
	upgradeChart = flag.String("upgrade-chart", chart, "directory of the chart to which they upgrade")
)

// wrongTag names an image that cannot be pulled.
const wrongTag = "wrong"

// pod has the fields of a Kubernetes pod that the tests read.
type pod struct {
	Metadata struct{ Name, UID, DeletionTimestamp string }
	Spec     struct{ Containers []struct{ Image string } }
	Status   struct{ Conditions []podCondition }
}

type podCondition struct{ Type, Status string }

func (p pod) hasTag(tag string) bool { return strings.HasSuffix(p.Spec.Containers[0].Image, ":"+tag) }

func (p pod) ready() bool { return slices.Contains(p.Status.Conditions, podCondition{"Ready", "True"}) }

// release is a Helm release of three pods, for which the test acts as the kubelet. As with real
// nodes, a pod is ready only while a majority runs.
type release struct {
	t *testing.T
	// crashed is the UID of a pod that stays down until it is replaced.
	crashed string
	// serving is set once all pods have been ready. From then on, a majority must run.
	serving bool
}

func installRelease(t *testing.T, tag string) *release {
	// The chart of an earlier release has logins only with these values.
	const secured = "clusterSecret.secretName=a,admin.secretName=b,sasl.mechanisms={SCRAM-SHA-512},"
	run(t, "", "helm", "install", "oncemq", *installChart, "--set", secured+"antiAffinity=preferred,minReadySeconds=0,image.tag="+tag)

	r := &release{t: t}
	t.Cleanup(func() {
		r.serving = false
		run(t, "", "helm", "uninstall", "oncemq")
		r.await("removal of the pods", func(pods []pod) bool { return len(pods) == 0 })
	})
	r.await("creation of the pods", func(pods []pod) bool { return len(pods) == 3 })
	return r
}

func (r *release) tryUpgrade(values string) error {
	_, err := try("", "helm", "upgrade", "oncemq", *upgradeChart, "--reuse-values", "--set", values)
	return err
}

func (r *release) upgrade(values string) {
	r.t.Helper()
	if err := r.tryUpgrade(values); err != nil {
		r.t.Fatal(err)
	}
}

// pods returns the scheduled pods, ordered by name.
func (r *release) pods() []pod {
	var list struct{ Items []pod }
	text := run(r.t, "", "kubectl", "get", "pods", "--field-selector=spec.nodeName=node", "-o", "json")
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		r.t.Fatal(err)
	}
	return list.Items
}

func (r *release) runs(p pod) bool {
	return p.Metadata.DeletionTimestamp == "" && p.Metadata.UID != r.crashed && !p.hasTag(wrongTag)
}

// report removes the terminating pods, and reports the readiness of the others.
func (r *release) report(pods []pod) (err error) {
	running := slices.DeleteFunc(slices.Clone(pods), func(p pod) bool { return !r.runs(p) })
	majority := len(running) >= 2
	if r.serving && !majority {
		r.t.Fatalf("a majority is down; running pods: %+v", running)
	}

	for _, p := range pods {
		switch ready := majority && r.runs(p); {
		case p.Metadata.DeletionTimestamp != "":
			_, err = try("", "kubectl", "delete", "pod", p.Metadata.Name, "--force", "--wait=false")
		case ready && !p.ready():
			err = setReady(p.Metadata.Name, "True")
		case !ready && p.ready():
			err = setReady(p.Metadata.Name, "False")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// await acts as the kubelet until done returns true.
func (r *release) await(what string, done func([]pod) bool) {
	r.t.Helper()
	await(r.t, what, func() error {
		pods := r.pods()
		if err := r.report(pods); err != nil || done(pods) {
			return err
		}
		return fmt.Errorf("pods are %+v", pods)
	})
}

// awaitReady waits until all pods are ready, and those with the given ordinals have the image tag.
func (r *release) awaitReady(tag string, ordinals ...int) {
	r.t.Helper()
	r.await("rollout of "+tag, func(pods []pod) bool {
		return len(pods) == 3 &&
			!slices.ContainsFunc(pods, func(p pod) bool { return !p.ready() }) &&
			!slices.ContainsFunc(ordinals, func(i int) bool { return !pods[i].hasTag(tag) })
	})
	r.serving = true
}

func TestChartUpgrades(t *testing.T) {
	startControlPlane(t)

	for ordinal := range 3 {
		t.Run(fmt.Sprintf("pod %d is down", ordinal), func(t *testing.T) { testUpgradeWithPodDown(t, ordinal) })
	}
	t.Run("wrong image", testWrongImageIsRepaired)
}

func testUpgradeWithPodDown(t *testing.T, ordinal int) {
	r := installRelease(t, "old")
	r.awaitReady("old", 0, 1, 2)

	down := r.pods()[ordinal].Metadata
	r.crashed = down.UID
	r.await("the crash", func(pods []pod) bool { return !pods[ordinal].ready() })

	// If Helm rejects the upgrade, the manual's steps must complete it.
	if err := r.tryUpgrade("image.tag=new"); err != nil {
		if err := contains(err.Error(), down.Name+" is not ready"); err != nil {
			t.Fatal(err)
		}
		r.upgrade("image.tag=new,updateStrategy=OnDelete")
		run(t, "", "kubectl", "delete", "pod", down.Name, "--wait=false")
		r.awaitReady("new", ordinal)
		r.upgrade("updateStrategy=RollingUpdate")
	}
	r.awaitReady("new", 0, 1, 2)
}

func testWrongImageIsRepaired(t *testing.T) {
	claims := func() string {
		return run(t, "", "kubectl", "get", "pvc", "-o", "custom-columns=:metadata.uid,:metadata.deletionTimestamp")
	}
	r := installRelease(t, wrongTag)
	before := claims()

	r.upgrade("image.tag=old")
	r.awaitReady("old", 0, 1, 2)
	if after := claims(); after != before {
		t.Errorf("volume claims after the repair:%s\nwant:%s", after, before)
	}

	// In a running cluster, a wrong image reaches only the last pod.
	breakLastPod := func() {
		r.upgrade("image.tag=" + wrongTag)
		r.await("the wrong image", func(pods []pod) bool { return len(pods) == 3 && pods[2].hasTag(wrongTag) })
	}

	// A rollback to the revision of the repair must not replace all pods again.
	breakLastPod()
	run(t, "", "helm", "rollback", "oncemq")
	r.awaitReady("old", 0, 1, 2)

	breakLastPod()
	r.upgrade("image.tag=new")
	r.awaitReady("new", 0, 1, 2)
}
