//go:build integration

package packaging_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// discovery has the responses from which Helm learns the kinds of objects, by path.
var discovery = map[string]string{
	"/version": `{"major": "1", "minor": "34", "gitVersion": "v1.34.0"}`,
	"/api":     `{"versions": ["v1"]}`,
	"/apis": `{"groups": [
		{"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]},
		{"name": "batch", "versions": [{"groupVersion": "batch/v1", "version": "v1"}]},
		{"name": "rbac.authorization.k8s.io", "versions": [{"groupVersion": "rbac.authorization.k8s.io/v1", "version": "v1"}]},
		{"name": "policy", "versions": [{"groupVersion": "policy/v1", "version": "v1"}]}]}`,
	"/api/v1": `{"resources": [
		{"name": "pods", "kind": "Pod", "namespaced": true},
		{"name": "configmaps", "kind": "ConfigMap", "namespaced": true},
		{"name": "serviceaccounts", "kind": "ServiceAccount", "namespaced": true},
		{"name": "services", "kind": "Service", "namespaced": true}]}`,
	"/apis/rbac.authorization.k8s.io/v1": `{"resources": [
		{"name": "roles", "kind": "Role", "namespaced": true},
		{"name": "rolebindings", "kind": "RoleBinding", "namespaced": true}]}`,
	"/apis/batch/v1":  `{"resources": [{"name": "jobs", "kind": "Job", "namespaced": true}]}`,
	"/apis/apps/v1":   `{"resources": [{"name": "statefulsets", "kind": "StatefulSet", "namespaced": true}]}`,
	"/apis/policy/v1": `{"resources": [{"name": "poddisruptionbudgets", "kind": "PodDisruptionBudget", "namespaced": true}]}`,
}

const statefulSetPath = "/apis/apps/v1/namespaces/shop/statefulsets/pay-oncemq"

// podStates has the metadata and status of a pod in each state.
var podStates = map[string]string{
	"ready":       `"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}`,
	"terminating": `"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}`,
	"down":        `"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "False"}]}`,
	"behind":      `"metadata": {}, "status": {"containerStatuses": [{"name": "oncemq", "started": true, "ready": false}]}`,
	// The container status of a pod on a dead Kubernetes node is stale.
	"unreachable": `"metadata": {}, "status": {"containerStatuses": [{"name": "oncemq", "started": true, "ready": true}]}`,
}

// servePods starts a Kubernetes API that has the release "pay" with pods in the given states, and
// returns its kubeconfig file. whenDeleted is the retention policy of the volume claims.
func servePods(t *testing.T, whenDeleted string, states []string) string {
	const spec = `{"containers": [{"readinessProbe": {"httpGet": {"path": "/readyz?caught-up"}}}]}`
	responses := maps.Clone(discovery)
	responses[statefulSetPath] = fmt.Sprintf(
		`{"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {"replicas": %d, "persistentVolumeClaimRetentionPolicy": {"whenDeleted": %q},
		"template": {"spec": {"volumes": [{"configMap": {}}, {"secret": {"secretName": "pay-oncemq-admin"}}, {"secret": {"secretName": "pay-oncemq-cluster"}}]}}}}`,
		len(states), whenDeleted)
	for i, state := range states {
		if state != "missing" {
			path := fmt.Sprint("/api/v1/namespaces/shop/pods/pay-oncemq-", i)
			responses[path] = fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "spec": %s, %s}`, spec, podStates[state])
		}
	}
	return serveResponses(t, responses)
}

// serveResponses starts a Kubernetes API with a response for each path, and returns its kubeconfig
// file.
func serveResponses(t *testing.T, responses map[string]string) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response, found := responses[r.URL.Path]
		if !found {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, response)
	}))
	t.Cleanup(server.Close)

	return testcert.WriteFile(t.TempDir(), "kubeconfig", fmt.Appendf(nil, `
clusters: [{name: test, cluster: {server: %q}}]
contexts: [{name: test, context: {cluster: test}}]
current-context: test`, server.URL))
}

func renderUpgrade(t *testing.T, values, kubeconfig string) (string, error) {
	t.Setenv("KUBECACHEDIR", t.TempDir())
	return helm(t, values, "template", "pay", "--is-upgrade", "--dry-run=server", "--disable-openapi-validation", "--kubeconfig", kubeconfig)
}

func TestChartUpgradeKeepsAStatefulSetThatOwnsItsClaims(t *testing.T) {
	out, err := renderUpgrade(t, "", servePods(t, "Delete", []string{"down", "down", "down"}))
	if recreated := strings.Contains(out, "helm.sh/hook: pre-upgrade\n"); err != nil || recreated {
		t.Errorf("recreated = %t, error = %v, want an ordinary update", recreated, err)
	}
}

func TestChartUpgradeAddsNoLoginToAnOpenCluster(t *testing.T) {
	responses := maps.Clone(discovery)
	responses[statefulSetPath] = `{"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {"replicas": 0}}`
	kubeconfig := serveResponses(t, responses)

	// With --reuse-values, allowAnonymous is missing.
	const ownSecrets = "{admin: {secretName: a}, clusterSecret: {secretName: b}}"
	for values, refused := range map[string]bool{"": true, "allowAnonymous: null": true, "allowAnonymous: true": false, ownSecrets: false} {
		_, err := renderUpgrade(t, values, kubeconfig)
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "set allowAnonymous: true") {
			t.Errorf("%q: error = %v, want refused = %t", values, err, refused)
		}
	}
}

func TestChartUpgradeKeepsGeneratedSecrets(t *testing.T) {
	kubeconfig := servePods(t, "Retain", []string{"ready", "ready", "ready"})

	const named = "{allowAnonymous: true, sasl: {mechanisms: [SCRAM-SHA-512]}, " +
		"admin: {secretName: pay-oncemq-admin}, clusterSecret: {secretName: pay-oncemq-cluster}}"
	for values, refused := range map[string]bool{"": false, "allowAnonymous: true": true, named: false} {
		_, err := renderUpgrade(t, values, kubeconfig)
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "allowAnonymous would remove it") {
			t.Errorf("%q: error = %v, want refused = %t", values, err, refused)
		}
	}
}

// This test checks what the chart decides. test/containers checks what Kubernetes makes of it.
func TestChartUpgradeDependsOnThePodsThatAreDown(t *testing.T) {
	for _, c := range []struct{ pods, values, want string }{
		{"ready ready ready", "", "RollingUpdate"},
		{"ready ready down", "", "RollingUpdate"},
		{"ready ready ready", "replicas: 5", "RollingUpdate"},
		{"ready ready ready down", "replicas: 3", "RollingUpdate"},

		{"down ready ready", "", "rejected"},
		{"ready missing ready", "", "rejected"},
		{"terminating ready ready", "", "rejected"},
		{"ready ready down ready down", "replicas: 5", "rejected"},
		{"down ready ready", "updateStrategy: null", "rejected"},
		{"down ready ready", "updateStrategy: OnDelete", "OnDelete"},

		{"ready behind ready", "", "rejected"},
		{"ready behind ready", "waitForReplicas: false", "RollingUpdate"},
		{"ready unreachable ready", "waitForReplicas: false", "rejected"},

		// A pod that runs may vote and serve, although it is not ready.
		{"ready ready behind", "", "RollingUpdate"},
		{"ready down behind", "", "rejected"},
		{"behind behind behind", "", "rejected"},
		{"behind behind down", "", "rejected"},
		{"unreachable unreachable unreachable", "", "rejected"},
		{"behind behind behind", "waitForReplicas: false", "RollingUpdate"},
		{"behind", "{replicas: 1, founders: 1}", "RollingUpdate"},

		{"down down down", "", "recreated"},
		{"down missing behind", "", "recreated"},
		{"down down down", "updateStrategy: OnDelete", "OnDelete"},
	} {
		out, err := renderUpgrade(t, c.values, servePods(t, "Retain", strings.Fields(c.pods)))

		var got string
		switch {
		case err != nil && strings.Contains(err.Error(), "could take a majority down"):
			got = "rejected"
		case err != nil:
			t.Fatal(err)
		case strings.Contains(out, "helm.sh/hook: pre-upgrade\n"):
			got = "recreated"
		case strings.Contains(out, "type: OnDelete"):
			got = "OnDelete"
		case strings.Contains(out, "type: RollingUpdate"):
			got = "RollingUpdate"
		}
		if got != c.want {
			t.Errorf("pods %q, values %q: upgrade is %s, want %s", c.pods, c.values, got, c.want)
		}
	}
}
