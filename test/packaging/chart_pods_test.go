//go:build integration

package packaging_test

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

type podProbe struct {
	HTTPGet struct{ Path, Port, Scheme string } `yaml:"httpGet"`
}

type podContainer struct {
	Args []string
	Env  []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef        map[string]string          `yaml:"fieldRef"`
			SecretKeyRef    struct{ Name, Key string } `yaml:"secretKeyRef"`
			ConfigMapKeyRef struct{ Name, Key string } `yaml:"configMapKeyRef"`
		} `yaml:"valueFrom"`
	}
	Ports []struct {
		Name          string
		ContainerPort int `yaml:"containerPort"`
	}
	VolumeMounts []struct {
		Name      string
		MountPath string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
	Startup   podProbe `yaml:"startupProbe"`
	Liveness  podProbe `yaml:"livenessProbe"`
	Readiness podProbe `yaml:"readinessProbe"`
}

type podTemplate struct {
	Spec struct {
		Containers []podContainer
		Volumes    []struct {
			Name      string
			Secret    map[string]string
			ConfigMap map[string]string `yaml:"configMap"`
		}
	}
}

// statefulSet does for the rendered chart what Kubernetes would.
type statefulSet struct {
	*localNetwork
	client   *http.Client
	secrets  map[string]string // directories, by name
	api      *kubernetesAPI
	recorded map[string]map[string]string // what a Job has written to ConfigMaps, by name

	objects  map[string]chartObject
	rendered chartObject // the StatefulSet
	template podTemplate
	pods     []*localContainer
	claims   map[string]string // directories, by name
}

func newStatefulSet(network *localNetwork) *statefulSet {
	return &statefulSet{
		localNetwork: network,
		client:       http.DefaultClient,
		secrets:      map[string]string{},
		api:          &kubernetesAPI{objects: map[string]string{}},
		recorded:     map[string]map[string]string{},
		claims:       map[string]string{},
	}
}

// apply renders the chart, and returns the pod template as text. It starts no pod.
func (s *statefulSet) apply(values string) string {
	s.t.Helper()
	s.objects = renderChart(s.t, values)
	s.rendered, s.template = s.objects["StatefulSet/pay-oncemq"], podTemplate{}
	spec := &s.rendered.Spec
	service := s.objects["Service/"+spec.ServiceName].Spec
	if service.ClusterIP != "None" || !service.PublishNotReadyAddresses || spec.PodManagementPolicy != "Parallel" {
		s.t.Fatal("the pods would not start, or not find each other, before they are ready")
	}
	s.resolves = regexp.MustCompile(`^pay-oncemq-\d+` + regexp.QuoteMeta("."+spec.ServiceName+".shop.svc.cluster.local") + "$")
	text, err := yaml.Marshal(&spec.Template)
	if err == nil {
		err = spec.Template.Decode(&s.template)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

// claim returns the directory of a volume, which at first has what mkfs leaves.
func (s *statefulSet) claim(name string) string {
	if s.claims[name] == "" {
		s.claims[name] = s.t.TempDir()
		if err := os.Mkdir(filepath.Join(s.claims[name], "lost+found"), 0o700); err != nil {
			s.t.Fatal(err)
		}
	}
	return s.claims[name]
}

// volumes returns the directories of a pod's Secrets and ConfigMaps, by the names of their volumes.
func (s *statefulSet) volumes(pod *localContainer, template podTemplate) map[string]string {
	volumes := map[string]string{}
	for _, v := range template.Spec.Volumes {
		volumes[v.Name] = s.secrets[v.Secret["secretName"]]
		for file, content := range s.objects["ConfigMap/"+v.ConfigMap["name"]].Data {
			volumes[v.Name] = cmp.Or(volumes[v.Name], s.t.TempDir())
			testcert.WriteFile(volumes[v.Name], file, []byte(strings.Join(pod.localize(strings.Split(content, "\n")), "\n")))
		}
	}
	return volumes
}

// startPod starts a pod from the current template, in place of a stopped one or as the next.
func (s *statefulSet) startPod(ordinal int) *localContainer {
	name, spec := fmt.Sprint("pay-oncemq-", ordinal), s.template.Spec.Containers[0]
	pod := s.container(name + "." + s.rendered.Spec.ServiceName + ".shop.svc.cluster.local")
	var references []string // $(NAME) stands for an earlier variable
	for _, v := range spec.Env {
		value := strings.NewReplacer(references...).Replace(v.Value)
		switch v.ValueFrom.FieldRef["fieldPath"] {
		case "metadata.name":
			value = name
		case "status.hostIP":
			value = "127.0.0.1"
		}
		if ref := v.ValueFrom.ConfigMapKeyRef; ref.Name != "" {
			value = s.recorded[ref.Name][ref.Key]
		}
		references, pod.env = append(references, "$("+v.Name+")", value), append(pod.env, v.Name+"="+value)
	}
	for _, arg := range spec.Args {
		pod.args = append(pod.args, strings.NewReplacer(references...).Replace(arg))
	}
	volumes := s.volumes(pod, s.template)
	for _, c := range s.rendered.Spec.VolumeClaimTemplates {
		volumes[c.Metadata.Name] = s.claim(c.Metadata.Name + "-" + name)
	}
	for _, m := range spec.VolumeMounts {
		pod.mount(volumes[m.Name], m.MountPath)
	}
	pod.start()
	s.pods = slices.Replace(s.pods, ordinal, min(ordinal+1, len(s.pods)), pod)
	return pod
}

func (s *statefulSet) probe(pod *localContainer, p podProbe) error {
	for _, port := range s.template.Spec.Containers[0].Ports {
		if port.Name == p.HTTPGet.Port {
			_, err := fetch(s.client, newGet(s.t, p.HTTPGet.Scheme+"://"+s.address(pod.host, port.ContainerPort)+p.HTTPGet.Path))
			return err
		}
	}
	return fmt.Errorf("no port %q", p.HTTPGet.Port)
}

func (s *statefulSet) awaitReady(pod *localContainer) {
	s.t.Helper()
	await(s.t, "readiness of "+pod.host, func() error { return s.probe(pod, s.template.Spec.Containers[0].Readiness) })
}

// awaitUnready checks that a pod that cannot become ready would be neither killed nor used.
func (s *statefulSet) awaitUnready(pod *localContainer, reason string) {
	s.t.Helper()
	spec := s.template.Spec.Containers[0]
	await(s.t, "startup probe", func() error { return s.probe(pod, spec.Startup) })
	await(s.t, "readiness probe", func() error {
		if err := s.probe(pod, spec.Readiness); err == nil || !strings.Contains(err.Error(), reason) {
			return fmt.Errorf("got %q, want a failure with %q", fmt.Sprint(err), reason)
		}
		return nil
	})
	if err := s.probe(pod, spec.Liveness); err != nil {
		s.t.Errorf("liveness probe: %v", err)
	}
}

// scaleUp starts the missing pods, and waits until all are ready.
func (s *statefulSet) scaleUp() {
	s.t.Helper()
	for len(s.pods) < s.rendered.Spec.Replicas {
		s.startPod(len(s.pods))
	}
	for _, pod := range s.pods {
		s.awaitReady(pod)
	}
}

// roll restarts the pods as a rolling update does, without its pauses.
func (s *statefulSet) roll() {
	s.t.Helper()
	for i, pod := range slices.Backward(s.pods) {
		pod.stop()
		s.awaitReady(s.startPod(i))
	}
}

// loseVolume stops a pod, and starts it on an empty volume.
func (s *statefulSet) loseVolume(ordinal int) *localContainer {
	s.pods[ordinal].stop()
	delete(s.claims, fmt.Sprint("data-pay-oncemq-", ordinal))
	return s.startPod(ordinal)
}

// checkMembers checks that each pod is one node of the cluster, and that there are no others.
func (s *statefulSet) checkMembers(clusterID string) {
	s.t.Helper()
	for _, pod := range s.pods {
		status := pod.status()
		nodes := slices.DeleteFunc(status.Nodes, func(n adminapi.Node) bool { return n.State == adminapi.NodeRemoved })
		if status.ClusterID != clusterID || len(nodes) != len(s.pods) {
			s.t.Fatalf("%s: cluster %s has %d nodes, want %s with %d", pod.host, status.ClusterID, len(nodes), clusterID, len(s.pods))
		}
	}
}

func testChartLifecycle(t *testing.T, network *localNetwork) {
	s := newStatefulSet(network)
	template := s.install(plaintextMirror + "\n" + plaintextOutbox + "\nmonitoring: {podMonitor: {enabled: true}}")
	s.awaitUnready(s.startPod(0), "waiting for the founders") // the other pods are late
	s.scaleUp()
	id := s.pods[0].status().ClusterID
	s.pods[0].produce("3")
	s.recordClusterID()
	s.checkClosed()

	if s.apply("replicas: 4") != template {
		t.Error("the pod template depends on replicas, so scaling restarts all pods")
	}
	s.scaleUp()
	s.checkMembers(id)

	s.awaitReady(s.loseVolume(0))
	s.checkMembers(id)

	s.apply(fmt.Sprintf("{replicas: 4, clusterId: %q}", id))
	s.roll()

	s.pods[0].exec("node", "decommission", "4", "--wait", "--yes")
	if err := s.pods[3].process.Wait(); s.pods[3].process.ProcessState.ExitCode() != 5 {
		t.Errorf("decommissioned pod: %v, want exit code 5, by which the chart allows its removal", err)
	}
	s.pods = s.pods[:3]
	s.checkMembers(id)
	s.pods[2].consume()
}

// checkClosed checks that a default installation admits only those with its generated Secrets, which
// include its own PodMonitors and copier.
func (s *statefulSet) checkClosed() {
	t, web := s.t, "http://"+s.address(s.pods[0].host, 9644)
	if _, err := s.container(s.pods[0].host).tryExec(nil, "topic", "list", "-b", ":9092"); !strings.Contains(fmt.Sprint(err), "SASL") {
		t.Errorf("list topics without a login: error = %v, want one that names SASL", err)
	}
	for _, path := range []string{"/metrics", "/v1/session"} {
		req := newGet(t, web+path)
		if _, err := fetch(s.client, req); !strings.Contains(fmt.Sprint(err), "401") {
			t.Errorf("%s without a login: error = %v, want status 401", path, err)
		}
		req.SetBasicAuth("admin", s.readSecret("pay-oncemq-admin", "password")) // kubectl port-forward
		if _, err := fetch(s.client, req); err != nil {
			t.Error(err)
		}
	}
	awaitMetric(t, scrapeTarget{web + "/metrics", s.monitorToken("pay-oncemq")}, "oncemq_build_info")

	s.checkCopierAsAdmin()
	s.checkRelayAsAdmin()
}

// The only founder must not create a second cluster when it loses its volume while alone.
func testSinglePodGrows(t *testing.T, network *localNetwork) {
	s := newStatefulSet(network)
	nodePorts := openExternal("type: NodePort")
	s.install("replicas: 1\nfounders: 1\nhttp: {console: false}\n" + nodePorts)
	s.scaleUp()
	if body, err := fetch(s.client, newGet(t, "http://"+s.address(s.pods[0].host, 9644)+"/")); err == nil {
		t.Errorf("the console is on: %.100s", body)
	}
	id := s.pods[0].status().ClusterID
	s.pods[0].produce("1")

	s.recordClusterID()
	s.apply("replicas: 3\nfounders: 1\n" + nodePorts)
	s.scaleUp()
	s.pods[1].checkAPI(false, true) // kubectl port-forward
	s.pods[1].checkAPI(true, false)
	s.checkNodePorts()
	s.pods[0].exec("topic", "alter", "payments", "--replication-factor", "3", "--wait")
	await(t, "three metadata voters", func() error {
		q := s.pods[0].status().Quorum
		if q.Moving || len(q.Members) != 3 || slices.ContainsFunc(q.Members, func(m adminapi.QuorumMember) bool { return !m.Voter }) {
			return fmt.Errorf("quorum is %+v", q)
		}
		return nil
	})

	s.pods[2].stop()
	s.pods[1].stop()
	s.awaitUnready(s.loseVolume(0), "waiting for admission")
	s.startPod(1)
	s.startPod(2)
	s.scaleUp()
	s.checkMembers(id)
	s.pods[0].consume()
}

func testSecuredChart(t *testing.T, network *localNetwork) {
	s, ca := newStatefulSet(network), testcert.NewCA()
	s.client = &http.Client{Transport: &http.Transport{TLSClientConfig: ca.ClientConfig()}}
	s.secrets = map[string]string{"cluster-key": t.TempDir(), "certificate": t.TempDir(), "first-admin": t.TempDir()}
	ca.Server().Write(s.secrets["certificate"], "tls")
	testcert.WriteFile(s.secrets["first-admin"], "password", []byte("correct horse"))
	testcert.WriteFile(s.secrets["cluster-key"], "secret", []byte(network.container("").exec("secret", "new", "-")))
	publicCA := testcert.NewCA()
	s.secrets["public-certificate"] = t.TempDir()
	publicCA.Server().Write(s.secrets["public-certificate"], "tls")
	s.install(securedValues)
	balancers := s.startLoadBalancers("pay-oncemq-0.kafka.invalid:9094", "other.invalid:443", "pay-oncemq-2.kafka.invalid:9094")
	s.scaleUp()

	s.pods[0].produce("3")
	s.pods[1].consume()
	s.recordClusterID()
	checkSecuredExternalAccess(t, balancers, publicCA.ClientConfig())
	s.checkCopier()
	s.checkRelay()

	anonymous := s.container(s.pods[0].host)
	anonymous.mount(s.secrets["certificate"], "/tls")
	testcert.WriteFile(anonymous.root, "client.properties", []byte("security.protocol=SSL\nssl.ca.location="+anonymous.root+"/tls/tls.crt"))
	if _, err := anonymous.tryExec(nil, "topic", "list", "-b", ":9092", "-F", "/client.properties"); err == nil || !strings.Contains(err.Error(), "SASL") {
		t.Errorf("list topics without a login: error = %v, want one that names SASL", err)
	}
	for _, path := range []string{"/metrics", "/v1/session"} {
		req := newGet(t, "https://"+s.address(s.pods[0].host, 9644)+path)
		if _, err := fetch(s.client, req); err == nil || !strings.Contains(err.Error(), "401") {
			t.Errorf("%s without a login: error = %v, want status 401", path, err)
		}
		req.SetBasicAuth("admin", "correct horse")
		if _, err := fetch(s.client, req); err != nil {
			t.Error(err)
		}
	}

	config := s.pods[2].exec(append(s.pods[2].args, "--check-config")...)
	for _, want := range []string{"log.retention.ms = 2592000000 ", "auto.create.topics.enable = false", "rack = 'pay-oncemq-2'"} {
		if !strings.Contains(config, want) {
			t.Errorf("configuration lacks %s:\n%s", want, config)
		}
	}
}
