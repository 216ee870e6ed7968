//go:build containers && linux

package containers_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/broker"
)

// clusterID is what the stand-in for the nodes' /readyz reports.
const clusterID = "q1Sh-9_ISia_zwGINzRvyQ"

// job has the fields of a Kubernetes Job that the tests read.
type job struct {
	Metadata struct{ Name, UID string }
	Spec     struct {
		Template struct {
			Spec struct {
				ServiceAccountName string
				Containers         []struct{ Args []string }
			}
		}
	}
}

// runJobs acts as the Job controller and the kubelet until the test ends. It runs each Job's
// command once, with the rights of its service account. dir is that of the control plane.
func runJobs(t *testing.T, dir string) {
	run(t, "", "cp", dir+"/certs/apiserver.crt", dir+"/ca.crt")
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(broker.ClusterIDHeader, clusterID)
	}))
	t.Cleanup(node.Close)

	// Of two flags with the same name, the later one counts.
	local := func(args []string) []string {
		args = append(args, "--api-server=https://127.0.0.1:6443", "--service-account="+dir)
		if args[1] == "record-cluster-id" {
			args = append(args, "--readyz="+node.URL)
		}
		return args
	}

	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for done := map[string]bool{}; delay.Sleep(t.Context(), 250*time.Millisecond); {
			var list struct{ Items []job }
			text, _ := try("", "kubectl", "get", "jobs", "-o", "json") // the next round tries again
			_ = json.Unmarshal([]byte(text), &list)

			for _, j := range list.Items {
				if !done[j.Metadata.UID] {
					done[j.Metadata.UID] = true
					t.Logf("Job %s: error = %v", j.Metadata.Name, runJob(j, dir, local))
				}
			}
		}
	})
}

func runJob(j job, dir string, local func([]string) []string) error {
	pod := j.Spec.Template.Spec
	token, err := try("", "kubectl", "create", "token", pod.ServiceAccountName)
	if err == nil {
		err = os.WriteFile(dir+"/token", []byte(token), 0o600)
	}
	if err == nil {
		_, err = try("", hostBinary, local(pod.Containers[0].Args)...)
	}

	const succeeded = `{"status": {"startTime": %q, "completionTime": %[1]q, "conditions": [
		{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"}]}}`
	const failed = `{"status": {"startTime": %q, "conditions": [
		{"type": "FailureTarget", "status": "True"}, {"type": "Failed", "status": "True"}]}}`
	status := succeeded
	if err != nil {
		status = failed
	}
	status = fmt.Sprintf(status, time.Now().UTC().Format(time.RFC3339))
	_, patchErr := try("", "kubectl", "patch", "job", j.Metadata.Name, "--subresource=status", "--type=merge", "-p", status)
	return errors.Join(err, patchErr)
}

func TestChartGeneratesSecretsOnlyForANewCluster(t *testing.T) {
	startControlPlane(t)
	deploy := func(values string) error {
		_, err := try("", "helm", "upgrade", "--install", "oncemq", chart, "--set", "antiAffinity=preferred,minReadySeconds=0,"+values)
		return err
	}
	mustDeploy := func(values string) {
		t.Helper()
		if err := deploy(values); err != nil {
			t.Fatal(err)
		}
		awaitRollout(t)
	}
	uninstall := func() {
		run(t, "", "helm", "uninstall", "oncemq")
		(&release{t: t}).await("removal of the pods", func(pods []pod) bool { return len(pods) == 0 })
	}
	secrets := func() string {
		return run(t, "", "kubectl", "get", "secrets", "--field-selector=type=Opaque", "-o", "jsonpath={.items[*].data}")
	}
	recordedID := func() string {
		return run(t, "", "kubectl", "get", "configmap", "oncemq-id", "-o", "jsonpath={.data.id}")
	}

	mustDeploy("")
	first := secrets()
	if err := errors.Join(contains(first, "password"), contains(first, "secret"), contains(first, "token")); err != nil {
		t.Fatal(err)
	}
	await(t, "the cluster ID", func() error { return contains(recordedID(), clusterID) })
	if accounts := run(t, "", "kubectl", "get", "serviceaccounts,roles,rolebindings", "-o", "name"); strings.Contains(accounts, "secrets") {
		t.Errorf("the hook keeps its rights:\n%s", accounts)
	}

	// Only a Job writes the ID, so the ConfigMap changes only if Helm clears it.
	version := func() string {
		return run(t, "", "kubectl", "get", "configmap", "oncemq-id", "-o", "jsonpath={.metadata.resourceVersion}")
	}
	before := version()
	mustDeploy("image.tag=new")
	if version() != before {
		t.Error("an upgrade has changed the ConfigMap with the cluster ID")
	}

	uninstall()
	mustDeploy("")
	if secrets() != first {
		t.Error("an upgrade or a reinstallation has changed the Secrets")
	}

	uninstall()
	run(t, "", "kubectl", "delete", "secret", "oncemq-admin")
	if err := contains(fmt.Sprint(deploy("")), "pre-install"); err != nil {
		t.Errorf("installation on old volumes without their password: %v", err)
	}

	mustDeploy("allowAnonymous=true")
	if err := contains(fmt.Sprint(deploy("")), "set allowAnonymous: true"); err != nil {
		t.Errorf("upgrade of an open cluster: %v", err)
	}
}
