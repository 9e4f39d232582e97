package main

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/stretchr/testify/assert"
)

func TestShop(t *testing.T) {
	b := boursetest.New(t, settings...)
	for queue := range weights {
		b.Handle(queue, jobs, bourse.WorkOptions{})
	}
	post := func(body string) (status func() string) {
		w := httptest.NewRecorder()
		api(b.Broker).ServeHTTP(w, httptest.NewRequest("POST", "/orders", strings.NewReader(body)))
		assert.Equal(t, 202, w.Code)
		return func() string { return assert.HTTPBody(api(b.Broker).ServeHTTP, "GET", w.Header().Get("Location"), nil) }
	}
	declined, urgent := post(`{}`), post(`{"Card": "4242", "Priority": 1}`)
	assert.Contains(t, urgent(), `"place":1`)
	b.RunFor(71 * time.Hour)
	assert.Contains(t, urgent(), `"state":"done"`)
	assert.Regexp(t, `"state":"dead","attempt":4,.*"where":\["failed"\]`, declined())
	assert.Len(t, b.Published("stock"), 1)
	later := b.RunFor(4 * 24 * time.Hour)
	assert.Equal(t, []string{"review", "reports"}, []string{later[0].Kind(), later[1].Queue})
}
