//go:build integration

package packaging_test

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// kubernetesAPI has what the chart's Jobs use of the Kubernetes API, for the namespace "shop".
// test/containers runs them against a real one, which also checks their Roles.
type kubernetesAPI struct {
	mu sync.Mutex
	// objects are in JSON, by RESOURCE/NAME.
	objects map[string]string
	// hidden makes every GET fail to find its object, as if another Job were about to create it.
	hidden bool
}

// kubernetesObject has the fields that the Jobs write.
type kubernetesObject struct {
	Metadata         struct{ Name string }
	Data, StringData map[string]string
}

func (k *kubernetesAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	k.mu.Lock()
	defer k.mu.Unlock()

	var body json.RawMessage
	var object kubernetesObject
	_ = json.NewDecoder(r.Body).Decode(&body) // a GET has none
	_ = json.Unmarshal(body, &object)
	_, key, _ := strings.Cut(r.URL.Path, "/namespaces/shop/")
	if r.Method == http.MethodPost {
		key += "/" + object.Metadata.Name
	}

	switch stored, exists := k.objects[key]; {
	case r.Header.Get("Authorization") != "Bearer account-token":
		w.WriteHeader(http.StatusUnauthorized)
	case r.Method == http.MethodGet && (!exists || k.hidden):
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodGet:
		fmt.Fprint(w, stored)
	case r.Method == http.MethodPost && exists:
		w.WriteHeader(http.StatusConflict)
	default:
		k.objects[key] = string(body)
	}
}

// runJob runs the command of the rendered Job whose name starts with prefix, and then makes what it
// has written available to the pods.
func (s *statefulSet) runJob(prefix string) error {
	s.t.Helper()
	var template podTemplate
	for name, o := range s.objects {
		if strings.HasPrefix(name, "Job/pay-oncemq-"+prefix) {
			if err := o.Spec.Template.Decode(&template); err != nil {
				s.t.Fatal(err)
			}
		}
	}

	server := httptest.NewTLSServer(s.api)
	defer server.Close()
	s.addresses["kubernetes.default.svc:443"] = server.Listener.Addr().String()
	account := s.t.TempDir()
	testcert.WriteFile(account, "token", []byte("account-token"))
	testcert.WriteFile(account, "ca.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))

	pod := s.container(prefix)
	pod.mount(account, "/var/run/secrets/kubernetes.io/serviceaccount")
	args := strings.Join(template.Spec.Containers[0].Args, " ")
	_, err := pod.tryExec(nil, strings.Fields(strings.Replace(args, ".default.svc", ".default.svc:443", 1))...)

	s.api.mu.Lock()
	defer s.api.mu.Unlock()
	for key, text := range s.api.objects {
		var object kubernetesObject
		if err := json.Unmarshal([]byte(text), &object); err != nil {
			s.t.Fatal(err)
		}
		resource, name, _ := strings.Cut(key, "/")
		if resource == "configmaps" {
			s.recorded[name] = object.Data
		}
		for file, content := range object.StringData {
			s.secrets[name] = s.t.TempDir()
			testcert.WriteFile(s.secrets[name], file, []byte(content))
		}
	}
	return err
}

// install renders the chart and runs its hook. It returns the pod template as text.
func (s *statefulSet) install(values string) string {
	s.t.Helper()
	template := s.apply(values)
	if err := s.runJob("secrets"); err != nil {
		s.t.Fatal(err)
	}
	return template
}

// recordClusterID runs the Job that waits for the first pod.
func (s *statefulSet) recordClusterID() {
	s.t.Helper()
	s.addresses["pay-oncemq.shop.svc.cluster.local:9644"] = s.address(s.pods[0].host, 9644)
	if err := s.runJob("id"); err != nil {
		s.t.Fatal(err)
	}
	if got, want := s.recorded["pay-oncemq-id"]["id"], s.pods[0].status().ClusterID; got != want {
		s.t.Fatalf("recorded cluster ID = %q, want %q", got, want)
	}
}

func (s *statefulSet) readSecret(name, key string) string {
	return ostest.ReadText(s.t, filepath.Join(s.secrets[name], key))
}

// monitorToken returns the token that a PodMonitor sends.
func (s *statefulSet) monitorToken(name string) string {
	ref := s.objects["PodMonitor/"+name].Spec.Endpoints[0].Authorization.Credentials
	return s.readSecret(ref.Name, ref.Key)
}

// The chart is rendered without a cluster, as by Argo CD, so only its Job can tell these cases apart.
func testSecretsJob(t *testing.T, network *localNetwork) {
	const (
		admin, cluster, metrics = "secrets/pay-oncemq-admin", "secrets/pay-oncemq-cluster", "secrets/pay-oncemq-metrics"
		claim, set              = "persistentvolumeclaims/data-pay-oncemq-1", "statefulsets/pay-oncemq"

		oldClaim = `{"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}}`
		newClaim = `{"metadata": {"creationTimestamp": "2026-02-02T00:00:00Z"}}`
		openSet  = `{"metadata": {"generation": 1}}`
	)
	securedSet := func(generation, ready int) string {
		return fmt.Sprintf(`{"metadata": {"generation": %d, "creationTimestamp": "2026-02-02T00:00:00Z"}, "status": {"readyReplicas": %d},
			"spec": {"template": {"spec": {"volumes": [
				{"secret": {"secretName": "pay-oncemq-admin"}}, {"secret": {"secretName": "pay-oncemq-cluster"}}]}}}}`, generation, ready)
	}

	type objects = map[string]string
	s, rendered := newStatefulSet(network), "nothing"
	for _, c := range []struct {
		name, values     string
		before           objects
		hidden           bool
		created, refusal string
	}{
		{name: "first installation", created: "admin cluster metrics"},
		{name: "interrupted Job", before: objects{admin: "{}"}, created: "cluster metrics"},
		{name: "two Jobs at once", before: objects{admin: "{}", cluster: "{}", metrics: "{}"}, hidden: true},
		{name: "later sync", before: objects{admin: "{}", cluster: "{}", metrics: "{}", claim: newClaim, set: securedSet(2, 3)}},
		{name: "kubectl apply", before: objects{claim: newClaim, set: securedSet(1, 0)}, created: "admin cluster metrics"},
		{name: "reinstallation", before: objects{admin: "{}", cluster: "{}", claim: oldClaim}, created: "metrics"},

		{name: "open cluster", before: objects{claim: newClaim, set: openSet}, refusal: "set allowAnonymous: true"},
		{name: "open cluster with old Secrets", before: objects{admin: "{}", cluster: "{}", set: openSet}, refusal: "set allowAnonymous: true"},
		{name: "old volumes", before: objects{claim: oldClaim}, refusal: "earlier installation"},
		{name: "old volumes and kubectl apply", before: objects{claim: oldClaim, set: securedSet(1, 0)}, refusal: "earlier installation"},
		{name: "lost Secret", before: objects{admin: "{}", set: securedSet(1, 3)}, refusal: "pay-oncemq-cluster, which is missing"},
		{name: "lost Secret and no pod", before: objects{admin: "{}", set: securedSet(2, 0)}, refusal: "which is missing"},

		{name: "open on purpose", values: "allowAnonymous: true", before: objects{claim: oldClaim, set: openSet}, created: "metrics"},
		{name: "own Secrets", values: securedValues, before: objects{claim: oldClaim, set: openSet}, created: "metrics"},
	} {
		if rendered != c.values {
			s.apply(c.values)
			rendered = c.values
		}
		s.api = &kubernetesAPI{objects: objects{}, hidden: c.hidden}
		maps.Copy(s.api.objects, c.before)

		err := s.runJob("secrets")
		var created []string
		for _, key := range slices.Sorted(maps.Keys(s.api.objects)) {
			if s.api.objects[key] != c.before[key] {
				created = append(created, strings.TrimPrefix(key, "secrets/pay-oncemq-"))
			}
		}
		if strings.Join(created, " ") != c.created || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: wrote %q, error %v; want %q, error %q", c.name, created, err, c.created, c.refusal)
		}
	}
}

func TestChartNeedsNoAPIAccessWithOwnSecretsAndID(t *testing.T) {
	t.Parallel()
	const values = "{clusterId: q1Sh-9_ISia_zwGINzRvyQ, admin: {secretName: a}, clusterSecret: {secretName: b}, monitoring: {tokenSecretName: c}}"
	for name, o := range renderChart(t, values) {
		if slices.Contains([]string{"Job", "Role", "RoleBinding", "ServiceAccount"}, o.Kind) {
			t.Errorf("the chart renders %s", name)
		}
	}
}
