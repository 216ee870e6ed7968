//go:build integration

package packaging_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// serviceSpec has the fields of a Service that external access uses.
type serviceSpec struct {
	Type                     string
	Selector                 map[string]any
	LoadBalancerIP           string   `yaml:"loadBalancerIP"`
	LoadBalancerSourceRanges []string `yaml:"loadBalancerSourceRanges"`
	Ports                    []struct {
		Port       int
		TargetPort string `yaml:"targetPort"`
		NodePort   string `yaml:"nodePort"`
	}
}

// openExternal returns values for external access without SASL and TLS, with further keys.
func openExternal(keys string) string {
	return "allowAnonymous: true\nexternal: {enabled: true, allowUnauthenticated: true, allowPlaintext: true, " + keys + "}"
}

// externalService returns the Service of a pod, and the local address to which it forwards.
func (s *statefulSet) externalService(ordinal int) (service serviceSpec, target string) {
	s.t.Helper()
	pod := fmt.Sprint("pay-oncemq-", ordinal)
	spec := s.objects["Service/"+pod+"-ext"].Spec
	if spec.Service.Selector["statefulset.kubernetes.io/pod-name"] != pod || len(spec.Service.Ports) != 1 || !spec.PublishNotReadyAddresses {
		s.t.Fatalf("the Service of %s must always lead to one port of only that pod: %+v", pod, spec.Service)
	}
	return spec.Service, s.address(pod+"."+s.rendered.Spec.ServiceName+".shop.svc.cluster.local", spec.Service.Ports[0].TargetPort)
}

// startLoadBalancers makes each external address lead to the Service of one pod, and returns the
// local addresses that stand for them.
func (s *statefulSet) startLoadBalancers(addresses ...string) (local []string) {
	for ordinal, address := range addresses {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			s.t.Fatal(err)
		}
		s.t.Cleanup(func() { listener.Close() })

		_, target := s.externalService(ordinal)
		go func() {
			for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
				go forward(client, target)
			}
		}()
		s.addresses[address] = listener.Addr().String()
		local = append(local, listener.Addr().String())
	}
	return local
}

func forward(client net.Conn, target string) {
	defer client.Close()
	pod, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		defer pod.Close()
		_, _ = io.Copy(pod, client)
	}()
	_, _ = io.Copy(client, pod)
}

func newClient(t *testing.T, seed string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	return kafkatest.NewFranz(t, append(options, kgo.SeedBrokers(seed))...)
}

// awaitAdvertised checks that the client is given exactly these addresses, and that they respond.
func awaitAdvertised(t *testing.T, client *kgo.Client, want []string) {
	t.Helper()
	await(t, "the external addresses", func() error {
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
		if err != nil {
			return err
		}

		var got []string
		for _, b := range resp.Brokers {
			got = append(got, fmt.Sprint(b.Host, ":", b.Port))
			if _, err := client.Broker(int(b.NodeID)).Request(t.Context(), kmsg.NewPtrMetadataRequest()); err != nil {
				return err
			}
		}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			return fmt.Errorf("the nodes advertise %q, want %q", got, want)
		}
		return nil
	})
}

// checkNodePorts checks pods that advertise the IP address of their Kubernetes node.
func (s *statefulSet) checkNodePorts() {
	var addresses []string
	for ordinal := range s.pods {
		service, target := s.externalService(ordinal)
		want := fmt.Sprint(30094 + ordinal)
		if port := service.Ports[0]; service.Type != "NodePort" || port.NodePort != want || port.TargetPort != want {
			s.t.Errorf("pod %d: Service = %+v, want node port and target port %s", ordinal, service, want)
		}
		addresses = append(addresses, target)
	}
	awaitAdvertised(s.t, newClient(s.t, addresses[0]), addresses)
}

// checkSecuredExternalAccess commits a transaction in every partition through the load balancers.
func checkSecuredExternalAccess(t *testing.T, balancers []string, trust *tls.Config) {
	login := kgo.SASL(scram.Auth{User: "admin", Pass: "correct horse"}.AsSha512Mechanism())
	awaitAdvertised(t, newClient(t, balancers[1], kgo.DialTLSConfig(trust), login), balancers)

	producer := newClient(t, balancers[0], kgo.DialTLSConfig(trust), login, kgo.TransactionalID("billing"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := producer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for partition := range int32(3) {
		if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "payments", Partition: partition}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if err := producer.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}

	for lacks, option := range map[string]kgo.Opt{"a login": kgo.DialTLSConfig(trust), "TLS": login} {
		client := newClient(t, balancers[2], option, kgo.RequestRetries(0))
		if _, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client); err == nil {
			t.Errorf("an external client without %s got the metadata", lacks)
		}
	}
}

func TestChartRejectsUnsafeExternalAccess(t *testing.T) {
	t.Parallel()
	const oauth = "sasl: {mechanisms: [SCRAM-SHA-512, OAUTHBEARER]}\nclusterSecret: {secretName: a}\nadmin: {secretName: b}\n"
	for _, c := range []struct{ values, want string }{
		{"allowAnonymous: true\nexternal: {enabled: true, domain: a, tlsSecretName: b}", "needs sasl.mechanisms"},
		{"external: {enabled: true, domain: a, allowUnauthenticated: true}", "needs tls.secretName"},
		{oauth + openExternal("domain: a"), "external.oauth-jwks"},
		{"extraArgs: [--config=/a.toml]\n" + openExternal("domain: a"), "configuration file"},
		{openExternal("type: LoadBalancer"), "pod pay-oncemq-0 has no external address"},
		{openExternal("type: NodePort, pods: [{advertisedHost: a}]"), "pod pay-oncemq-1 has no external address"},
		{openExternal("type: NodePort, pods: [{advertisedPort: 1}]"), "pod pay-oncemq-0 has no external address"},
		{openExternal("domain: a, pods: [{advertisedHost: b}, {advertisedHost: B}]"), "both have the external address b:9094"},
		{openExternal("type: NodePort, pods: [{nodePort: 30095}]"), "both have the node port 30095"},
		{openExternal("type: NodePort, firstNodePort: 65535"), "above 65535"},
		{openExternal("type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]"), "no effect"},
		{openExternal("type: NodePort, pods: [{loadBalancerIP: 192.0.2.1}]"), "no effect"},
		{openExternal("domain: a, pods: [{nodePort: 30000}]"), "needs external.type=NodePort"},
		{openExternal("domain: a, pods: [{advertisedHost: 'b:9094'}]"), "advertisedHost"},
		{openExternal("domain: '*.a'"), "domain"},
	} {
		if _, err := helm(t, c.values, "template", "pay"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error = %v, want one with %q", c.values, err, c.want)
		}
	}
}

func TestChartExposesNothingByDefault(t *testing.T) {
	t.Parallel()
	// A release from an older chart has no such values.
	for _, values := range []string{"", "external: null", "external: {domain: a}"} {
		for name, o := range renderChart(t, values) {
			if o.Spec.Service.Type != "" || strings.Contains(name, "-ext") {
				t.Errorf("%q renders %s", values, name)
			}
		}
	}
}

func TestChartGivesEachLoadBalancerItsValues(t *testing.T) {
	t.Parallel()
	objects := renderChart(t, openExternal(`port: 443, loadBalancerSourceRanges: [10.0.0.0/8], annotations: {host: "$(POD_NAME).a", zone: all},
		pods: [{loadBalancerIP: 192.0.2.1}, {loadBalancerIP: "2001:db8::1", annotations: {zone: b}}, {advertisedHost: c}]`))
	for ordinal, want := range []struct{ service, address string }{
		{"LoadBalancer 443 192.0.2.1 [10.0.0.0/8] map[host:pay-oncemq-0.a zone:all]", "192.0.2.1:443"},
		{"LoadBalancer 443 2001:db8::1 [10.0.0.0/8] map[host:pay-oncemq-1.a zone:b]", "[2001:db8::1]:443"},
		{"LoadBalancer 443  [10.0.0.0/8] map[host:pay-oncemq-2.a zone:all]", "c:443"},
	} {
		pod := fmt.Sprint("pay-oncemq-", ordinal)
		o := objects["Service/"+pod+"-ext"]
		s := o.Spec.Service
		if got := fmt.Sprintln(s.Type, s.Ports[0].Port, s.LoadBalancerIP, s.LoadBalancerSourceRanges, o.Metadata.Annotations); got != want.service+"\n" {
			t.Errorf("Service of %s = %q, want %q", pod, got, want.service)
		}
		if file := objects["ConfigMap/pay-oncemq-external"].Data[pod+".toml"]; !strings.Contains(file, fmt.Sprintf("advertise = %q", want.address)) {
			t.Errorf("%s does not advertise %s:\n%s", pod, want.address, file)
		}
	}
}

func TestChartRestartsPodsOnlyForNewAddresses(t *testing.T) {
	t.Parallel()
	s := newStatefulSet(&localNetwork{t: t})
	template := s.apply(openExternal("domain: a"))
	if s.apply("replicas: 4\n"+openExternal("domain: a, annotations: {a: b}")) != template {
		t.Error("scaling or a new annotation restarts all pods")
	}
	if s.apply(openExternal("domain: b")) == template {
		t.Error("the pods keep their old addresses after a change of the domain")
	}
}
