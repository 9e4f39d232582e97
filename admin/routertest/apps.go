package main

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"time"

	"github.com/gin-contrib/gzip"
	"github.com/gin-contrib/secure"
	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/gorilla/csrf"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

// apps has the applications. Each has the web UI, and a route of its own, POST /transfer, which needs a CSRF token.
var apps = map[string]func(site) http.Handler{
	"http":       func(s site) http.Handler { return s.inMux(s.untold()) },
	"http-strip": func(s site) http.Handler { return s.inMux(s.stripped()) },
	"http-proxy": func(s site) http.Handler { return s.inMux(s.proxied()) },

	"chi":                 func(s site) http.Handler { return s.inChi(s.told()) },
	"chi-remove":          func(s site) http.Handler { return s.inChi(s.untold(), chimiddleware.StripSlashes) },
	"chi-remove-redirect": func(s site) http.Handler { return s.inChi(s.untold(), chimiddleware.RedirectSlashes) },
	"chi-strip":           func(s site) http.Handler { return s.inChi(s.stripped(), chimiddleware.RedirectSlashes) },

	"echo":                 func(s site) http.Handler { return s.inEcho(s.told()) },
	"echo-remove":          func(s site) http.Handler { return s.inEcho(s.told(), middleware.RemoveTrailingSlash()) },
	"echo-remove-redirect": func(s site) http.Handler { return s.inEcho(s.told(), middleware.RemoveTrailingSlashWithConfig(moved)) },
	"echo-add":             func(s site) http.Handler { return s.inEcho(s.told(), middleware.AddTrailingSlash()) },
	"echo-add-redirect":    func(s site) http.Handler { return s.inEcho(s.told(), middleware.AddTrailingSlashWithConfig(moved)) },
	"echo-strip":           func(s site) http.Handler { return s.inEcho(s.stripped(), middleware.RemoveTrailingSlash()) },

	"gin":       func(s site) http.Handler { return s.inGin(s.told()) },
	"gin-strip": func(s site) http.Handler { return s.inGin(s.stripped()) },
}

var moved = middleware.TrailingSlashConfig{RedirectCode: http.StatusMovedPermanently}

const (
	policy  = "default-src 'self'"
	timeout = 5 * time.Minute
)

// site is what an application mounts, and where.
type site struct {
	b       *bourse.Broker
	prefix  string
	covered bool // the CSRF middleware also covers the web UI
}

func (s site) told() http.Handler {
	return admin.Handler(s.b, admin.Options{BehindLogin: true, Prefix: s.prefix})
}
func (s site) untold() http.Handler   { return admin.Handler(s.b, admin.Options{BehindLogin: true}) }
func (s site) stripped() http.Handler { return http.StripPrefix(s.prefix, s.untold()) }

// proxied returns a proxy that removes the prefix and rewrites the Host header. The server behind it ends with the process.
func (s site) proxied() http.Handler {
	target, err := url.Parse(httptest.NewServer(s.untold()).URL)
	check(err)
	return http.StripPrefix(s.prefix, &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }})
}

func transfer(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }

// requireToken is the CSRF middleware for the routers that have none.
func requireToken(next http.Handler) http.Handler {
	protected := csrf.Protect([]byte(rand.Text()), csrf.Secure(false))(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { protected.ServeHTTP(w, csrf.PlaintextHTTPRequest(r)) })
}

func (s site) inMux(ui http.Handler) http.Handler {
	app := http.NewServeMux()
	app.HandleFunc("POST /transfer", transfer)
	mux := http.NewServeMux()
	mountInMux(mux, s.prefix, ui, app, requireToken)
	whole := http.MaxBytesHandler(http.TimeoutHandler(mux, timeout, ""), 1<<20)
	if s.covered {
		return requireToken(whole)
	}
	return whole
}

func (s site) inChi(ui http.Handler, slashes ...func(http.Handler) http.Handler) http.Handler {
	r := chi.NewRouter()
	r.Use(slashes...)
	r.Use(chimiddleware.RequestID, chimiddleware.Recoverer, chimiddleware.CleanPath, chimiddleware.URLFormat, chimiddleware.GetHead)
	r.Use(chimiddleware.Compress(5), chimiddleware.NoCache, chimiddleware.Timeout(timeout), http.NewCrossOriginProtection().Handler)
	r.Use(chimiddleware.AllowContentType("application/json"), chimiddleware.SetHeader("Content-Security-Policy", policy))
	if s.covered {
		r.Use(requireToken)
	}
	mountInChi(r, s.prefix, ui, func(r chi.Router) { r.Post("/transfer", transfer) }, requireToken)
	return r
}

func (s site) inEcho(ui http.Handler, slashes ...echo.MiddlewareFunc) http.Handler {
	e := echo.New()
	e.Pre(slashes...)
	e.Use(middleware.Recover(), middleware.RequestID(), middleware.Gzip(), middleware.Decompress(), middleware.BodyLimit("1M"))
	e.Use(middleware.Secure(), middleware.CORS(), middleware.ContextTimeout(timeout))
	if s.covered {
		e.Use(middleware.CSRF())
	}
	mountInEcho(e, s.prefix, ui)
	for _, path := range []string{"/transfer", "/transfer/"} {
		e.POST(path, echo.WrapHandler(http.HandlerFunc(transfer)))
	}
	return e
}

func (s site) inGin(ui http.Handler) http.Handler {
	gin.SetMode(gin.ReleaseMode)
	r := gin.New()
	r.RemoveExtraSlash = true
	r.Use(gin.Recovery(), gzip.Gzip(gzip.DefaultCompression))
	r.Use(secure.New(secure.Config{FrameDeny: true, ContentTypeNosniff: true, ContentSecurityPolicy: policy, ReferrerPolicy: "no-referrer"}))
	if s.covered {
		r.Use(requireTokenInGin)
	}
	mountInGin(r, s.prefix, ui, func(g *gin.RouterGroup) { g.POST("/transfer", gin.WrapF(transfer)) }, requireTokenInGin)
	return http.TimeoutHandler(r, timeout, "")
}

func requireTokenInGin(c *gin.Context) {
	requireToken(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { c.Next() })).ServeHTTP(c.Writer, c.Request)
	c.Abort()
}
