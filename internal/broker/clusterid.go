package broker

import "net/http"

// ClusterIDHeader has the cluster's ID in a response of /readyz, once the node has started. The
// Helm chart reads it there, because no one login works with every configuration of the listeners.
const ClusterIDHeader = "Oncemq-Cluster-Id"

func (b *Broker) withClusterID(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" && b.started.Load() {
			w.Header().Set(ClusterIDHeader, b.core.Node.ClusterID())
		}
		next.ServeHTTP(w, r)
	})
}
