package browser

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
)

// object is a JSON object.
type object = map[string]any

// client waits longer than the driver, whose own timeout has the more useful message.
var client = &http.Client{Timeout: 2 * timeout, Transport: &http.Transport{DisableKeepAlives: true}}

// call sends a WebDriver command and decodes its value into result, unless result is nil.
func call(method, url string, parameters object, result any) error {
	body, err := json.Marshal(parameters)
	if err != nil {
		return err
	}
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	var decoded struct{ Value json.RawMessage }
	if err := json.NewDecoder(response.Body).Decode(&decoded); err != nil {
		return fmt.Errorf("decode response with status %s: %w", response.Status, err)
	}
	if response.StatusCode != http.StatusOK {
		var failure struct{ Message string }
		_ = json.Unmarshal(decoded.Value, &failure)
		return fmt.Errorf("%s: %s", response.Status, failure.Message)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(decoded.Value, result)
}

// command sends a command of the browser's session.
func (b *Browser) command(path string, parameters object, result any) {
	b.t.Helper()
	if err := call("POST", b.session+path, parameters, result); err != nil {
		b.t.Fatalf("WebDriver command %s: %v", path, err)
	}
}

// devTools sends a command of the Chrome DevTools Protocol, for what WebDriver lacks.
func (b *Browser) devTools(method string, parameters object, result any) {
	b.t.Helper()
	b.command("/goog/cdp/execute", object{"cmd": method, "params": parameters}, result)
}
