//go:build integration

package packaging_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/mirrorcmd"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const plaintextMirror = `mirror: {enabled: true, source: {bootstrap: "kafka:9092"}, groups: billing}`

// scrapeCopier returns the metrics of a copier that has just started.
func scrapeCopier(t *testing.T, source string) (scrape string) {
	t.Helper()
	address := freeAddr(t)
	cmd := mirrorcmd.Command()
	cmd.SetArgs([]string{"run", "--from", source, "-b", brokertest.Start(t, 1).Addr(1), "--metrics-listen", address})

	ctx, stop := context.WithCancel(cmdutil.WithEnv(t.Context(), cmdutil.Env{Out: io.Discard, Err: t.Output(), Now: time.Now}))
	ended := make(chan error, 1)
	go func() { ended <- cmd.ExecuteContext(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	await(t, "metrics of the copier", func() (err error) {
		scrape, err = fetch(http.DefaultClient, newGet(t, "http://"+address+"/metrics"))
		return err
	})
	return scrape
}

// checkCopier runs the Deployment of securedValues against the running pods.
func (s *statefulSet) checkCopier() {
	t := s.t
	source := brokertest.Start(t, 1).Addr(1)
	client, err := kgo.NewClient(kgo.SeedBrokers(source))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := kadm.NewClient(client).CreateTopics(t.Context(), 1, 1, nil, "orders.eu", "ordersXus"); err != nil {
		t.Fatal(err)
	}
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders.eu", Value: []byte("copied")}).FirstErr(); err != nil {
		t.Fatal(err)
	}

	s.secrets["old"], s.secrets["new"] = t.TempDir(), t.TempDir()
	testcert.WriteFile(s.secrets["old"], "client.properties", []byte("bootstrap.servers="+source))
	testcert.WriteFile(s.secrets["new"], "client.properties", fmt.Appendf(nil, "security.protocol=SASL_SSL\nssl.ca.location=%s/tls.crt\n"+
		"sasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password=correct horse\n", s.secrets["certificate"]))

	// The source has no ACLs to copy, and a mirror that no application may use would be a difference.
	s.pods[1].exec("acl", "allow", "User:shop", "--produce", "--topic", "orders.eu")
	copier, metrics := s.startCopier()

	await(t, "checkpoint in the metrics", func() error {
		scrape, err := fetch(http.DefaultClient, newGet(t, metrics))
		if err == nil && !regexp.MustCompile(`\noncemq_mirror_checkpoint_timestamp_seconds [1-9]`).MatchString(scrape) {
			err = fmt.Errorf("no checkpoint in:\n%s", scrape)
		}
		return err
	})
	if status := s.pods[1].exec("mirror", "status"); !strings.Contains(status, "orders.eu") || strings.Contains(status, "ordersXus") {
		t.Errorf("status = %q, want only the topic that mirror.topics selects", status)
	}
	if got := s.pods[1].exec("consume", "orders.eu", "-e"); got != "copied\n" {
		t.Errorf("consumed %q from the mirror", got)
	}
	copier.stop()
}

// startCopier starts the Deployment's pod, and returns the URL of its metrics.
func (s *statefulSet) startCopier() (pod *localContainer, metrics string) {
	deployment := s.objects["Deployment/pay-oncemq-copier"]
	var template podTemplate
	if err := deployment.Spec.Template.Decode(&template); err != nil {
		s.t.Fatal(err)
	}
	spec := template.Spec.Containers[0]

	pod = s.container("copier")
	pod.args = spec.Args
	s.addresses["pay-oncemq.shop.svc.cluster.local:9092"] = s.address(s.pods[0].host, 9092)
	address := freeAddr(s.t)
	s.addresses[fmt.Sprint("copier:", spec.Ports[0].ContainerPort)] = address

	volumes := map[string]string{}
	for _, v := range template.Spec.Volumes {
		volumes[v.Name] = s.secrets[v.Secret["secretName"]]
	}
	for _, m := range spec.VolumeMounts {
		pod.mount(volumes[m.Name], m.MountPath)
	}
	pod.start()
	return pod, "http://" + address + "/metrics"
}

func TestChartKeepsCopierApartFromBrokers(t *testing.T) {
	t.Parallel()
	if _, exists := renderChart(t, "")["Deployment/pay-oncemq-copier"]; exists {
		t.Error("the copier is on by default")
	}

	objects := renderChart(t, plaintextMirror+"\nmonitoring: {podMonitor: {enabled: true}}")
	deployment := objects["Deployment/pay-oncemq-copier"]
	var template struct {
		Metadata struct{ Labels map[string]string }
		Spec     struct{ Containers []podContainer }
	}
	if err := deployment.Spec.Template.Decode(&template); err != nil {
		t.Fatal(err)
	}
	if name := template.Metadata.Labels["app.kubernetes.io/name"]; name != "oncemq-copier" {
		t.Errorf("the pod has the name label %q, by which the brokers' Services may select it", name)
	}
	if args := template.Spec.Containers[0].Args; !slices.Contains(args, "--from=kafka:9092") || !slices.Contains(args, "--groups=billing") {
		t.Errorf("arguments = %q, want the source and the groups", args)
	}
	if _, exists := objects["PodMonitor/pay-oncemq-copier"]; !exists {
		t.Error("the copier has no PodMonitor")
	}
}
