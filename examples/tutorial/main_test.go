package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
)

// signUp sends one request to a new broker, and runs all jobs that follow from it.
func signUp(t *testing.T, email string) (*boursetest.Broker, []boursetest.Run) {
	b := boursetest.New(t, mailQueue())
	mux := http.NewServeMux()
	addAPI(mux, b.Broker)

	response := httptest.NewRecorder()
	mux.ServeHTTP(response, httptest.NewRequest("POST", "/signups?email="+email, nil))
	if response.Code != http.StatusAccepted {
		t.Fatalf("status %d: %s", response.Code, response.Body)
	}
	boursetest.RequirePublished(b, welcome, User{Email: email})

	b.Handle("mail", mailHandler(), bourse.WorkOptions{})
	return b, b.RunAll()
}

func TestTipsFollowAfterThreeDays(t *testing.T) {
	b, runs := signUp(t, "ann@example.com")
	if len(runs) != 2 || runs[1].Kind() != "tips" || runs[1].At.Sub(runs[0].At) != 72*time.Hour {
		t.Fatalf("want a welcome, and tips three days later; got %v", runs)
	}
	b.RequireEmpty()
}

func TestOutageEndsInADeadLetter(t *testing.T) {
	b, runs := signUp(t, "ann@down.example")
	if len(runs) != 21 {
		t.Fatalf("want one attempt and 20 retries; got %v", runs)
	}
	b.RequirePublished(bourse.ParkingQueue, `{"Email":"ann@down.example"}`)
}
