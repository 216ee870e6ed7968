//go:build containers && linux

package containers_test

import (
	"fmt"
	"testing"
)

// Kubernetes must accept the Services, their change of type and their removal.
func TestChartExposesEachPod(t *testing.T) {
	startControlPlane(t)
	const common = "antiAffinity=preferred,minReadySeconds=0,allowAnonymous=true,external.allowUnauthenticated=true,external.allowPlaintext=true,"
	const ports = "jsonpath={.spec.type} {.spec.ports[0].port} {.spec.ports[0].targetPort}"
	for _, step := range []struct{ values, notes, service string }{
		{"external.type=NodePort", "port 30096 of the Kubernetes node of oncemq-2", "NodePort 9094 30096"},
		{"external.domain=kafka.invalid", "oncemq-2.kafka.invalid:9094", "LoadBalancer 9094 9094"},
	} {
		notes := run(t, "", "helm", "upgrade", "--install", "oncemq", chart, "--set", common+"external.enabled=true,"+step.values)
		awaitRollout(t)
		if err := contains(notes, step.notes); err != nil {
			t.Error(err)
		}
		if err := contains(run(t, "", "kubectl", "get", "service", "oncemq-2-ext", "-o", ports), step.service); err != nil {
			t.Error(err)
		}

		selector := "statefulset.kubernetes.io/pod-name=" + run(t, "", "kubectl", "get", "service", "oncemq-2-ext",
			"-o", `jsonpath={.spec.selector.statefulset\.kubernetes\.io/pod-name}`)
		if err := contains(run(t, "", "kubectl", "get", "pods", "-l", selector, "-o", "name"), "pod/oncemq-2"); err != nil {
			t.Error(err)
		}
	}

	run(t, "", "helm", "upgrade", "oncemq", chart, "--set", common+"external.enabled=false")
	_, err := try("", "kubectl", "get", "service", "oncemq-2-ext")
	if err := contains(fmt.Sprint(err), "NotFound"); err != nil {
		t.Error(err)
	}
}
