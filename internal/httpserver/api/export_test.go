package api

// Routes returns the query parameters of each route, by method and path.
func Routes() map[string][]string {
	all := make(map[string][]string)
	for _, rt := range routes() {
		all[rt.method+" "+rt.path] = rt.params
	}
	return all
}

// NewClient is newClient.
var NewClient = newClient
