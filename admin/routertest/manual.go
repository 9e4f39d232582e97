package main

// The bodies of these functions are the samples of docs/reference/web-ui.md. TestSamples in internal/test/manual compares the two.

import (
	"net/http"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
)

func mountInMux(mux *http.ServeMux, prefix string, ui, app http.Handler, protect func(http.Handler) http.Handler) {
	// net/http
	mux.Handle(prefix+"/", ui)
	mux.Handle("/", protect(app))
}

func mountInChi(r chi.Router, prefix string, ui http.Handler, routes func(chi.Router), protect func(http.Handler) http.Handler) {
	// chi
	r.Mount(prefix, ui)
	routes(r.With(protect))
}

func mountInEcho(e *echo.Echo, prefix string, ui http.Handler) {
	// Echo
	e.Any(prefix, echo.WrapHandler(ui))
	e.Any(prefix+"/*", echo.WrapHandler(ui))
	e.Use(middleware.CSRFWithConfig(middleware.CSRFConfig{
		Skipper: func(c echo.Context) bool { return c.Path() == prefix+"/*" },
	}))
}

func mountInGin(r *gin.Engine, prefix string, ui http.Handler, routes func(*gin.RouterGroup), protect gin.HandlerFunc) {
	// Gin
	r.Any(prefix+"/*path", gin.WrapH(ui))
	routes(r.Group("/", protect))
}
