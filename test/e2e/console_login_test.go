//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// loginPage is a browser on the console of a single node, behind a proxy with a path prefix.
type loginPage struct {
	*console
	// intercept, unless nil, gets the requests for the session before the node does. It reports
	// whether it has responded.
	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

// TestConsoleLoginPage checks the page's side of logins. TestConsoleSingleSignOn checks the
// sessions of a cluster.
func TestConsoleLoginPage(t *testing.T) {
	dir, file := writeAdminFiles(t)
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Args: []string{
		"--sasl=SCRAM-SHA-512", "--bootstrap-user=admin", "--bootstrap-password-file", file,
	}})
	mustRun(t, b, "", "topic", "create", "payments", "-F", dir+"/admin.properties")
	mustRun(t, b, "confidential\n", "produce", "payments", "-F", dir+"/admin.properties")

	p := &loginPage{console: &console{Browser: browser.Start(t), t: t}}
	node := &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: b.Config().HTTP}) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	proxy := httptest.NewServer(http.StripPrefix("/kafka", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if intercept := p.intercept.Load(); intercept == nil || r.URL.Path != "/console/session" || !(*intercept)(w, r) {
			node.ServeHTTP(w, r)
		}
	})))
	defer proxy.Close()
	p.url = proxy.URL + "/kafka/"
	p.Resize(desktopWidth, desktopHeight)
	p.EmulateMedia("prefers-color-scheme", "light")

	p.checkForm()
	p.checkFailedLogout()
	p.checkLogoutForgets()
	p.checkOtherTab()
	p.checkRestoredDocument()
	p.checkEndedSession()
	p.checkUnavailableNode()
	p.checkIncompleteLogout()
	p.checkOptionalLogin(file)
	p.mustHaveNoErrors()
	p.Open("about:blank")
}

// respondWith makes the proxy answer the session's requests of one method with an error.
func (p *loginPage) respondWith(method string, status int, body string) {
	intercept := func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == method {
			http.Error(w, body, status)
		}
		return r.Method == method
	}
	p.intercept.Store(&intercept)
}

// checkForm logs in by keyboard, at first with a wrong password.
func (p *loginPage) checkForm() {
	p.Open(p.url + "#/topics/payments/records")
	p.shows(".login label, .login button", "User", "Password", "Log in")
	p.Await(`document.activeElement.matches("[autocomplete=username]")`)
	p.inspect("login")

	p.enterPassword("admin", "wrong")
	p.mentions(".login [role=alert]", "password")
	p.Await(`document.activeElement.matches("[type=password][autocomplete=current-password]")`)
	p.inspect("login-rejected")

	for _, key := range consolePassword + string(browser.Enter) {
		p.Press(browser.Key(key))
	}
	p.shows("h1:focus", "payments")
	p.mentions("#records", "confidential")
	p.shows(".session b", "User:admin")
	p.Await(`document.cookie === ""`)
	p.inspect("logged-in")
}

func (p *loginPage) checkFailedLogout() {
	p.respondWith(http.MethodDelete, http.StatusBadGateway, "no backend")
	p.Click("aside button", "Log out")
	p.mentions("#banner [role=alert]", "You are still logged in.")
	p.intercept.Store(nil)
}

// checkLogoutForgets logs out while the history has an earlier document with a record.
func (p *loginPage) checkLogoutForgets() {
	p.Eval(`window.earlier = true`, nil)
	p.Open(p.url + "?again#/topics/payments/records")
	p.mentions("#records", "confidential")
	p.Click("aside a", "Topics")
	p.Eval(`window.earlier = true`, nil)
	p.Click("aside button", "Log out")
	p.shows(".login .notice", "You are logged out.")
	p.inspect("logged-out")

	p.Requests()
	for i, address := range []string{"?again#/topics", "?again#/topics/payments/records", "#/topics/payments/records"} {
		if i > 0 {
			p.Back()
		}
		p.Await(`location.search + location.hash === ` + browser.Literal(address) + ` && !window.earlier && document.querySelector(".login form")`)
		p.Await(`!/confidential|payments|admin/.test(document.documentElement.outerHTML)`)
		p.refresh()
	}
	for _, request := range p.Requests() {
		if strings.Contains(request, "/v1/") {
			p.t.Errorf("after the logout, the page requested %s", request)
		}
	}
}

// checkOtherTab logs in through a second tab. The first does not poll, so it must be told.
func (p *loginPage) checkOtherTab() {
	p.Eval(`void (window.other = open(location.pathname))`, nil)
	p.Await(`other.document.querySelector(".login form") !== null`)
	p.Eval(`((form) => {
		form.user.value = "admin";
		form.password.value = `+browser.Literal(consolePassword)+`;
		addEventListener("pagehide", () => other.close());
		form.requestSubmit();
	})(other.document.querySelector(".login form"))`, nil)
	p.mentions("#records", "confidential")
}

// checkRestoredDocument sends the events of a browser that keeps the document for its Back button.
// Chromium does not keep it in checkLogoutForgets, but other browsers may.
func (p *loginPage) checkRestoredDocument() {
	p.Eval(`(window.earlier = true, dispatchEvent(new PageTransitionEvent("pagehide", { persisted: true })))`, nil)
	p.Await(`document.getElementById("app").textContent === ""`)
	p.Eval(`dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true }))`, nil)
	p.Await(`!window.earlier`)
	p.mentions("#records", "confidential")
}

// checkEndedSession loses the session while a dialog is open.
func (p *loginPage) checkEndedSession() {
	p.Click("button", "Produce record")
	p.Eval(`window.earlier = true`, nil)
	p.ClearCookies()
	p.refresh()
	p.shows(".login .notice", "Your session has ended. Log in to continue.")
	p.Await(`!window.earlier && !document.querySelector("dialog")`)

	p.enterPassword("admin", consolePassword)
	p.mentions("#records", "confidential")
}

func (p *loginPage) checkUnavailableNode() {
	p.respondWith(http.MethodGet, http.StatusServiceUnavailable, `{"error":{"code":"BROKER_NOT_AVAILABLE","message":"this node is starting"}}`)
	p.Reload()
	p.shows(".login .notice", "This node is starting. The page reconnects by itself.")
	p.inspect("login-unavailable")

	p.intercept.Store(nil)
	p.refresh()
	p.mentions("#records", "confidential")
}

// checkIncompleteLogout logs out while the node that has the session does not respond.
func (p *loginPage) checkIncompleteLogout() {
	p.respondWith(http.MethodDelete, http.StatusServiceUnavailable, `{"error":{"code":"BROKER_NOT_AVAILABLE","message":"a copy may work"}}`)
	p.Click("aside button", "Log out")
	p.shows(".login .notice", "You are logged out.", "A copy may work.")
	p.intercept.Store(nil)
}

// checkOptionalLogin opens the console of a node that also has a listener without a login.
func (p *loginPage) checkOptionalLogin(passwordFile string) {
	listeners := fmt.Appendf(nil, "[listener.secure]\nlisten = %q\nsasl = [\"SCRAM-SHA-512\"]\n", freeAddr(p.t))
	b := ownBroker(p.t, brokerproc.Config{Data: p.t.TempDir(), Args: []string{
		"--config", testcert.WriteFile(p.t.TempDir(), "oncemq.toml", listeners),
		"--bootstrap-user=admin", "--bootstrap-password-file", passwordFile,
	}})
	p.Open("http://" + b.Config().HTTP + "/#/groups")
	p.shows(".session b", "User:ANONYMOUS")
	p.Click("aside button", "Log in")
	p.shows(".login button", "Log in", "Continue without a login")
	p.inspect("login-optional")
	p.enterPassword("admin", consolePassword)
	p.shows(".session b, h1", "User:admin", "Groups")

	p.Click("aside button", "Log out")
	p.Click(".login button", "Continue without a login")
	p.shows(".session b, h1", "User:ANONYMOUS", "Groups")
}
