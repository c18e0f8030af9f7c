// Command river is a webhook sender on the job queue River, which test/bench runs beside drm's webhooks.
//
//	HOOK_SECRET=KEY river POSTGRES_URL LISTEN_ADDRESS
//
// POST / stores a list of jobs, each of which signs and posts one event. Delivery is at least once, on kept
// connections, without limits or breakers per endpoint. River has its defaults, so it fetches at most every 100 ms.
package main

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

type hook struct {
	URL  string          `json:"url"`
	Data json.RawMessage `json:"data"`
}

func (hook) Kind() string { return "hook" }

var client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}, Timeout: 15 * time.Second}

func deliverHook(ctx context.Context, job *river.Job[hook]) error {
	id, now := fmt.Sprint(job.ID), fmt.Sprint(time.Now().Unix())
	body := fmt.Appendf(nil, `{"type":"trade","timestamp":%q,"data":%s}`, job.CreatedAt.Format(time.RFC3339Nano), job.Args.Data)
	mac := hmac.New(sha256.New, []byte(os.Getenv("HOOK_SECRET")))
	fmt.Fprintf(mac, "%s.%s.%s", id, now, body)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, job.Args.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{
		"Content-Type": {"application/json"}, "Webhook-Id": {id}, "Webhook-Timestamp": {now},
		"Webhook-Signature": {"v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))},
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body) // only to keep the connection
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	return nil
}

// startQueue creates River's tables in the database at url, and starts its workers.
func startQueue(ctx context.Context, url string) (*river.Client[pgx.Tx], error) {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return nil, err
	}
	driver := riverpgxv5.New(pool)
	migrator, err := rivermigrate.New(driver, nil)
	if err != nil {
		return nil, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return nil, err
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(deliverHook))
	queue, err := river.NewClient(driver, &river.Config{Workers: workers, Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 256}}})
	if err != nil {
		return nil, err
	}
	return queue, queue.Start(ctx)
}

// insertHooks stores a job for each hook in the JSON list in body.
func insertHooks(ctx context.Context, queue *river.Client[pgx.Tx], body io.Reader) error {
	var hooks []hook
	if err := json.NewDecoder(body).Decode(&hooks); err != nil {
		return err
	}
	var jobs []river.InsertManyParams
	for _, h := range hooks {
		jobs = append(jobs, river.InsertManyParams{Args: h})
	}
	_, err := queue.InsertMany(ctx, jobs)
	return err
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: river POSTGRES_URL LISTEN_ADDRESS")
	}
	ctx := context.Background()
	queue, err := startQueue(ctx, os.Args[1])
	if err != nil {
		log.Fatalf("start queue: %v", err)
	}
	log.Fatal(http.ListenAndServe(os.Args[2], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := insertHooks(ctx, queue, r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})))
}
