// The tour of `tours.rs` with franz-go. Arguments: address, SCRAM-SHA-512, user, password.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const timeMs = 1_700_000_000_000

var ctx = context.Background()

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func options(more ...kgo.Opt) []kgo.Opt {
	login := scram.Auth{User: os.Args[3], Pass: os.Args[4]}.AsSha512Mechanism()
	return append(more, kgo.SeedBrokers(os.Args[1]), kgo.SASL(login),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

func client(more ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(options(more...)...))
}

func topics(admin *kadm.Client) {
	must(admin.CreateTopic(ctx, 3, 1, map[string]*string{"retention.ms": new("-1")}, "tour"))
	must(admin.CreateTopic(ctx, -1, -1, nil, "copies"))
	must(admin.CreateTopic(ctx, -1, -1, nil, "scrap"))
	must(admin.DeleteTopic(ctx, "scrap"))
	for _, entry := range must(admin.DescribeTopicConfigs(ctx, "tour"))[0].Configs {
		fmt.Println("setting", entry.Key, entry.MaybeValue())
	}
}

func produce(from, to int) {
	producer := client()
	defer producer.Close()
	var records []*kgo.Record
	for n := from; n < to; n++ {
		record := kgo.KeyStringRecord(fmt.Sprint("k", n), fmt.Sprint("v", n))
		record.Topic, record.Partition = "tour", int32(n%3)
		record.Timestamp = time.UnixMilli(timeMs + int64(n))
		record.Headers = []kgo.RecordHeader{{Key: "n", Value: fmt.Append(nil, n)}}
		records = append(records, record)
	}
	for _, result := range producer.ProduceSync(ctx, records...) {
		r := must(result.Record, result.Err)
		fmt.Println("acked", r.Partition, r.Offset, string(r.Value))
	}
}

func read(consumer *kgo.Client, count int) (all []*kgo.Record) {
	for len(all) < count {
		fetches := consumer.PollRecords(ctx, count-len(all))
		check(fetches.Err())
		all = append(all, fetches.Records()...)
	}
	return all
}

// The session commits the offsets of all that it has polled: it leaves partition 2 for the abort.
func transactions() {
	session := must(kgo.NewGroupTransactSession(options(kgo.TransactionalID("copier"),
		kgo.ConsumerGroup("tourists"), kgo.ConsumeTopics("tour"))...))
	defer session.Close()
	copy := func(value string, polled int, end kgo.TransactionEndTry) {
		check(session.Begin())
		for _, r := range read(session.Client(), polled) {
			if value == "aborted" {
				fmt.Println("resumed", string(r.Value))
			}
		}
		record := &kgo.Record{Topic: "copies", Value: []byte(value)}
		check(session.ProduceSync(ctx, record).FirstErr())
		must(session.End(ctx, end))
	}
	copy("first", 0, kgo.TryCommit)
	copy("aborted", 3, kgo.TryAbort)
	session.Client().PauseFetchPartitions(map[string][]int32{"tour": {2}})
	copy("second", 2, kgo.TryCommit)
}

func main() {
	admin := kadm.NewClient(client())
	topics(admin)
	produce(0, 30)
	member := client(kgo.ConsumerGroup("tourists"), kgo.ConsumeTopics("tour"))
	for _, r := range read(member, 30) {
		fmt.Println("read", r.Partition, r.Offset, string(r.Key), string(r.Value),
			string(r.Headers[0].Value), r.Timestamp.UnixMilli())
	}
	check(member.CommitUncommittedOffsets(ctx))
	member.Close()
	produce(30, 33)
	transactions()
	place := map[string]map[int32]kgo.Offset{"tour": {0: kgo.NewOffset().AfterMilli(timeMs + 10)}}
	fmt.Println("sought", string(read(client(kgo.ConsumePartitions(place)), 1)[0].Value))
	for _, r := range read(client(kgo.ConsumeTopics("copies")), 2) {
		fmt.Println("copy", r.Offset, string(r.Value))
	}
	for partition, committed := range must(admin.FetchOffsets(ctx, "tourists"))["tour"] {
		fmt.Println("committed", partition, committed.At)
	}
	for name := range must(admin.ListTopics(ctx)) {
		fmt.Println("topic", name)
	}
}
