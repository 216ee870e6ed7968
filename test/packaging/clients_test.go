//go:build integration

package packaging_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// This file has what the tests of the copier and of the outbox relay share.

// scrapeTarget is the URL of some metrics, and their token if they need one.
type scrapeTarget struct{ url, token string }

// awaitMetric waits until a line of the metrics begins with a match of pattern, and returns that
// scrape.
func awaitMetric(t *testing.T, target scrapeTarget, pattern string) (scrape string) {
	t.Helper()
	req := newGet(t, target.url)
	if target.token != "" {
		req.Header.Set("Authorization", "Bearer "+target.token)
	}
	await(t, "metric "+pattern, func() (err error) {
		scrape, err = fetch(http.DefaultClient, req)
		if err == nil && !regexp.MustCompile(`\n`+pattern).MatchString(scrape) {
			err = fmt.Errorf("it is not in:\n%s", scrape)
		}
		return err
	})
	return scrape
}

// scrapeCommand runs a command until its metrics match pattern, and returns them.
func scrapeCommand(t *testing.T, cmd *cobra.Command, pattern string, args ...string) string {
	t.Helper()
	address := freeAddr(t)
	cmd.SetArgs(append(args, "--metrics-listen", address))

	env := cmdutil.Env{Out: io.Discard, Err: t.Output(), Now: time.Now, Random: rand.Float64}
	ctx, stop := context.WithCancel(cmdutil.WithEnv(t.Context(), env))
	ended := make(chan error, 1)
	go func() { ended <- cmd.ExecuteContext(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	return awaitMetric(t, scrapeTarget{url: "http://" + address + "/metrics"}, pattern)
}

// writeAdminProperties creates a Secret with which a client logs in to the pods of securedValues.
func (s *statefulSet) writeAdminProperties(secret string) {
	const properties = "security.protocol=SASL_SSL\nssl.ca.location=%s/tls.crt\n" +
		"sasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password=correct horse\n"
	s.secrets[secret] = s.t.TempDir()
	testcert.WriteFile(s.secrets[secret], "client.properties", fmt.Appendf(nil, properties, s.secrets["certificate"]))
}

// startClient starts a pod of the Deployment "copier" or "outbox", and returns what its
// PodMonitor scrapes.
func (s *statefulSet) startClient(name string) (pod *localContainer, metrics scrapeTarget) {
	deployment := s.objects["Deployment/pay-oncemq-"+name]
	var template podTemplate
	if err := deployment.Spec.Template.Decode(&template); err != nil {
		s.t.Fatal(err)
	}
	spec := template.Spec.Containers[0]

	pod = s.container(name)
	pod.args = spec.Args
	s.addresses["pay-oncemq.shop.svc.cluster.local:9092"] = s.address(s.pods[0].host, 9092)
	address := freeAddr(s.t)
	s.addresses[fmt.Sprint(name, ":", spec.Ports[0].ContainerPort)] = address

	for _, v := range spec.Env {
		if ref := v.ValueFrom.SecretKeyRef; ref.Name != "" {
			v.Value = s.readSecret(ref.Name, ref.Key)
		}
		pod.env = append(pod.env, v.Name+"="+v.Value)
	}

	volumes := s.volumes(pod, template)
	for _, m := range spec.VolumeMounts {
		pod.mount(volumes[m.Name], m.MountPath)
	}
	pod.start()
	return pod, scrapeTarget{"http://" + address + "/metrics", s.monitorToken("pay-oncemq-" + name)}
}

// renderClient returns the container of the Deployment "copier" or "outbox". It checks that the
// Deployment is optional, has a PodMonitor, and stays apart from the brokers.
func renderClient(t *testing.T, name, values string) podContainer {
	t.Helper()
	if _, exists := renderChart(t, "")["Deployment/pay-oncemq-"+name]; exists {
		t.Errorf("the %s is on by default", name)
	}

	objects := renderChart(t, values+"\nmonitoring: {podMonitor: {enabled: true}}")
	if _, exists := objects["PodMonitor/pay-oncemq-"+name]; !exists {
		t.Errorf("the %s has no PodMonitor", name)
	}

	deployment := objects["Deployment/pay-oncemq-"+name]
	var template struct {
		Metadata struct{ Labels map[string]string }
		Spec     struct{ Containers []podContainer }
	}
	if err := deployment.Spec.Template.Decode(&template); err != nil {
		t.Fatal(err)
	}
	if label := template.Metadata.Labels["app.kubernetes.io/name"]; label != "oncemq-"+name {
		t.Errorf("the pod has the name label %q, by which the brokers' Services may select it", label)
	}
	return template.Spec.Containers[0]
}
