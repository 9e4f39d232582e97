# For `promtool test rules`. Each alert fires for the instance "bad", and not for others that come close.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'bourse_disk_alarm{instance="bad"}', values: 1x120}
      - {series: 'bourse_disk_alarm{instance="good"}', values: 0x118 1 0}
    alert_rule_test:
      - alertname: BourseDiskFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "Publishes are rejected because the disk is full."
              description: "Free disk space, or drain or purge the backlog."
  - interval: 1m
    input_series:
      - {series: 'bourse_disk_state{instance="bad",state="hung"}', values: 1x120}
      - {series: 'bourse_disk_state{instance="good",state="ok"}', values: 1x120}
      - {series: 'bourse_disk_state{instance="node",state="hung"}', values: 1x120}
      - {series: 'bourse_cluster_has_leader{instance="node"}', values: 1x120}
    alert_rule_test:
      - alertname: BourseDiskIsSick
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, state: hung, severity: critical}
            exp_annotations:
              summary: "The disk of a single process has the state hung."
              description: "Check the volume and the kernel's log."
  - interval: 1m
    input_series:
      - {series: 'bourse_disk_space_available_bytes{instance="bad"}', values: 3000-10x120}
      - {series: 'bourse_disk_space_available_bytes{instance="good"}', values: 30000-10x120}
    alert_rule_test:
      - alertname: BourseDiskFillsUp
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: "At the current rate, the disk will be full within four hours."
              description: "Look for a queue with a growing backlog."
  - interval: 1m
    input_series:
      - {series: 'bourse_offsite_behind{instance="bad"}', values: 1x120}
      - {series: 'bourse_offsite_behind{instance="good"}', values: 0x118 1x1}
    alert_rule_test:
      - alertname: BourseOffsiteBehind
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "The uploads to the bucket are behind, or have failed."
              description: "Check the bucket and its credentials. The log has the error."
  - interval: 1m
    input_series:
      - {series: 'bourse_offsite_replaced{instance="bad"}', values: 1x120}
      - {series: 'bourse_offsite_replaced{instance="good"}', values: 0x117 1x2}
    alert_rule_test:
      - alertname: BourseOffsiteReplaced
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "Another instance has taken over the bucket, and this one still runs."
              description: "Stop this instance, and run only one for each prefix."
  - interval: 1h
    input_series:
      - {series: 'bourse_last_backup_timestamp_seconds{instance="bad",job="bad"}', values: 3600x10 0x30}
      - {series: 'bourse_last_backup_timestamp_seconds{instance="1",job="good"}', values: 3600x40}
      - {series: 'bourse_last_backup_timestamp_seconds{instance="2",job="good"}', values: 0x19 72000x5 0x14}
      - {series: 'bourse_last_backup_timestamp_seconds{instance="never",job="never"}', values: 0x40}
    alert_rule_test:
      - alertname: BourseBackupIsOld
        eval_time: 40h
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: "The last backup is older than 36 hours."
              description: "Check the timer or job that takes the backups."
  - interval: 1m
    input_series:
      - {series: 'bourse_memory_alarm{instance="bad"}', values: 1x120}
      - {series: 'bourse_memory_alarm{instance="good"}', values: 0x117 1x2}
    alert_rule_test:
      - alertname: BourseMemoryFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "Publishers are blocked by the memory limit."
              description: "Drain the backlog, or raise Options.MemoryLimit."
  - interval: 1m
    input_series:
      - {series: 'bourse_global_messages_nacked_total{instance="bad"}', values: 0+6x120}
      - {series: 'bourse_global_messages_nacked_total{instance="good"}', values: 0+4x120}
      - {series: 'bourse_global_messages_received_total{instance="bad"}', values: 0+100x120}
      - {series: 'bourse_global_messages_received_total{instance="good"}', values: 0+100x120}
    alert_rule_test:
      - alertname: BoursePublishesFail
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "More than 5 % of the publishes fail."
              description: "Check the errors that the publishers receive."
  - interval: 1m
    input_series:
      - {series: 'bourse_publish_confirm_duration_seconds_bucket{instance="bad",le="1"}', values: 0+980x120}
      - {series: 'bourse_publish_confirm_duration_seconds_bucket{instance="good",le="1"}', values: 0+995x120}
      - {series: 'bourse_publish_confirm_duration_seconds_bucket{instance="bad",le="2.5"}', values: 0+1000x120}
      - {series: 'bourse_publish_confirm_duration_seconds_bucket{instance="good",le="2.5"}', values: 0+1000x120}
      - {series: 'bourse_publish_confirm_duration_seconds_bucket{instance="bad",le="+Inf"}', values: 0+1000x120}
      - {series: 'bourse_publish_confirm_duration_seconds_bucket{instance="good",le="+Inf"}', values: 0+1000x120}
    alert_rule_test:
      - alertname: BourseConfirmsAreSlow
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: "The p99 confirm latency is above one second."
              description: "Check the fsync latency of the disk, and look for backpressure from full queues."
  - interval: 1m
    input_series:
      - {series: 'bourse_global_messages_unroutable_dropped_total{instance="bad"}', values: 0x115 1x5}
      - {series: 'bourse_global_messages_unroutable_dropped_total{instance="good"}', values: 7x115 0x5}
    alert_rule_test:
      - alertname: BourseMessagesAreUnroutable
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: "Unroutable messages were dropped."
              description: "Check the bindings, or publish with Mandatory."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_dead_letters{instance="bad",queue="q"}', values: 1x120}
      - {series: 'bourse_queue_dead_letters{instance="good",queue="q"}', values: 1x100 0x20}
    alert_rule_test:
      - alertname: BourseDeadLetters
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "There are dead letters in q."
              description: "Inspect their errors, then replay or cancel them."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_messages_dying{instance="bad",queue="q"}', values: 1x120}
      - {series: 'bourse_queue_messages_dying{instance="good",queue="q"}', values: 1x109 0 1x10}
    alert_rule_test:
      - alertname: BourseDeadLettersAreStuck
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "Dead letters are stuck in q."
              description: "Their dead-letter queue is full, or they are corrupt."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_messages_ready{instance="bad",queue="q"}', values: 5x120}
      - {series: 'bourse_queue_messages_ready{instance="good",queue="q"}', values: 5x120}
      - {series: 'bourse_queue_consumers{instance="bad",queue="q"}', values: 0x120}
      - {series: 'bourse_queue_consumers{instance="good",queue="q"}', values: 1x120}
      - {series: 'bourse_queue_dead_letters{instance="bad",queue="q"}', values: 0x120}
      - {series: 'bourse_queue_dead_letters{instance="good",queue="q"}', values: 0x120}
      - {series: 'bourse_queue_messages_ready{instance="dead",queue="q"}', values: 5x120}
      - {series: 'bourse_queue_consumers{instance="dead",queue="q"}', values: 0x120}
      - {series: 'bourse_queue_dead_letters{instance="dead",queue="q"}', values: 5x120}
    alert_rule_test:
      - alertname: BourseNoConsumers
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "There are ready messages in q, which has no consumer."
              description: "Start a worker for this queue."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_lag_seconds{instance="bad",queue="q"}', values: 0+60x120}
      - {series: 'bourse_queue_lag_seconds{instance="good",queue="q"}', values: 800x120}
      - {series: 'bourse_queue_oldest_message_age_seconds{instance="good",queue="q"}', values: 259200x120}
      - {series: 'bourse_queue_consumers{instance="bad",queue="q"}', values: 1x120}
      - {series: 'bourse_queue_consumers{instance="good",queue="q"}', values: 1x120}
      - {series: 'bourse_queue_paused{instance="bad",queue="q"}', values: 0x120}
      - {series: 'bourse_queue_paused{instance="good",queue="q"}', values: 0x120}
      - {series: 'bourse_queue_lag_seconds{instance="paused",queue="q"}', values: 0+60x120}
      - {series: 'bourse_queue_consumers{instance="paused",queue="q"}', values: 1x120}
      - {series: 'bourse_queue_paused{instance="paused",queue="q"}', values: 1x120}
    alert_rule_test:
      - alertname: BourseQueueIsBehind
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "A message has waited in q for over 15 minutes."
              description: "Increase the concurrency, or look for stuck handlers."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_largest_group_backlog{instance="bad",queue="q"}', values: 900x120}
      - {series: 'bourse_queue_messages_ready{instance="bad",queue="q"}', values: 1000x120}
      - {series: 'bourse_queue_messages_delayed{instance="bad",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_messages_suspended{instance="bad",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_limit_used_ratio{instance="bad",queue="q"}', values: 0.6x120}
      - {series: 'bourse_queue_largest_group_backlog{instance="huge",queue="q"}', values: 200000x120}
      - {series: 'bourse_queue_messages_ready{instance="huge",queue="q"}', values: 200000x120}
      - {series: 'bourse_queue_messages_delayed{instance="huge",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_messages_suspended{instance="huge",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_largest_group_backlog{instance="even",queue="q"}', values: 700x120}
      - {series: 'bourse_queue_messages_ready{instance="even",queue="q"}', values: 1000x120}
      - {series: 'bourse_queue_messages_delayed{instance="even",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_messages_suspended{instance="even",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_limit_used_ratio{instance="even",queue="q"}', values: 0.6x120}
      - {series: 'bourse_queue_largest_group_backlog{instance="small",queue="q"}', values: 900x120}
      - {series: 'bourse_queue_messages_ready{instance="small",queue="q"}', values: 1000x120}
      - {series: 'bourse_queue_messages_delayed{instance="small",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_messages_suspended{instance="small",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_limit_used_ratio{instance="small",queue="q"}', values: 0.1x120}
      - {series: 'bourse_queue_largest_group_backlog{instance="dead",queue="q"}', values: 900x120}
      - {series: 'bourse_queue_messages_ready{instance="dead",queue="q"}', values: 1000x120}
      - {series: 'bourse_queue_messages_delayed{instance="dead",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_messages_suspended{instance="dead",queue="q"}', values: 500x120}
      - {series: 'bourse_queue_limit_used_ratio{instance="dead",queue="q"}', values: 0.6x120}
      - {series: 'bourse_queue_dead_letters{instance="dead",queue="q"}', values: 1000x120}
    alert_rule_test:
      - alertname: BourseOneGroupFillsQueue
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "One message group has over 80 % of the backlog of q."
              description: "Find it with bourse groups or in the web UI. Queue.GroupMaxMessages limits each group."
          - exp_labels: {instance: huge, queue: q, severity: warning}
            exp_annotations:
              summary: "One message group has over 80 % of the backlog of q."
              description: "Find it with bourse groups or in the web UI. Queue.GroupMaxMessages limits each group."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_groups_paused{instance="bad",queue="q"}', values: 1x1500}
      - {series: 'bourse_queue_groups_paused{instance="good",queue="q"}', values: 0x120 1x1379}
    alert_rule_test:
      - alertname: BourseGroupsArePaused
        eval_time: 25h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "q has had paused message groups for a day."
              description: "List them with bourse groups -configured, and resume those that were forgotten."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_limit_used_ratio{instance="bad",queue="q"}', values: 0.95x120}
      - {series: 'bourse_queue_limit_used_ratio{instance="good",queue="q"}', values: 0.85x120}
    alert_rule_test:
      - alertname: BourseQueueIsNearlyFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "q is above 90 % of its limit."
              description: "Increase the concurrency, or raise MaxMessages or MaxBytes."
  - interval: 1m
    input_series:
      - {series: 'bourse_queue_messages_failed_total{instance="bad",queue="q"}', values: 0+11x120}
      - {series: 'bourse_queue_messages_failed_total{instance="good",queue="q"}', values: 0+9x120}
      - {series: 'bourse_queue_messages_delivered_total{instance="bad",queue="q"}', values: 0+100x120}
      - {series: 'bourse_queue_messages_delivered_total{instance="good",queue="q"}', values: 0+100x120}
    alert_rule_test:
      - alertname: BourseDeliveriesFail
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, severity: warning}
            exp_annotations:
              summary: "More than 10 % of the deliveries of q fail."
              description: "The web UI lists the retrying jobs with their errors."
  - interval: 1m
    input_series:
      - {series: 'bourse_schedule_blocked{instance="bad",schedule="s"}', values: 1x120}
      - {series: 'bourse_schedule_blocked{instance="good",schedule="s"}', values: 0x120}
    alert_rule_test:
      - alertname: BourseScheduleIsBlocked
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, schedule: s, severity: warning}
            exp_annotations:
              summary: "The schedule s is blocked."
              description: "Stats.Schedules has the reason."
  - interval: 1m
    input_series:
      - {series: 'bourse_schedule_unroutable{instance="bad",schedule="s"}', values: 1x120}
      - {series: 'bourse_schedule_unroutable{instance="good",schedule="s"}', values: 0x118 1 1}
    alert_rule_test:
      - alertname: BourseScheduleIsUnroutable
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, schedule: s, severity: warning}
            exp_annotations:
              summary: "The schedule s reaches no queue, so its runs are dropped."
              description: "Correct its routing key, or declare its queue or binding. bourse stats says what is missing."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_has_leader{instance="bad"}', values: 1x120}
      - {series: 'bourse_cluster_has_leader{instance="good"}', values: 1x120}
      - {series: 'bourse_cluster_leaderless_queues{instance="bad"}', values: 2x120}
      - {series: 'bourse_cluster_leaderless_queues{instance="good"}', values: 0x120}
      - {series: 'bourse_cluster_has_leader{instance="alone"}', values: 0x120}
    alert_rule_test:
      - alertname: BourseNoLeader
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "This node knows no leader for some queues, or for the metadata group."
              description: "Check that a majority of the nodes is up and connected."
          - exp_labels: {instance: alone, severity: critical}
            exp_annotations:
              summary: "This node knows no leader for some queues, or for the metadata group."
              description: "Check that a majority of the nodes is up and connected."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_problem{instance="bad",kind="no_majority",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="no_majority",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="at_risk",node="0"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="at_risk",node="0"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="unreachable",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="unreachable",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="broken_link",node="3",from="1"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="broken_link",node="3",from="1"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="certificate",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="certificate",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="other_cluster",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="other_cluster",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="other_members",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="other_members",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="duplicate_node",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="duplicate_node",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="stale_data",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="stale_data",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="disk_full",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="disk_full",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="out_of_files",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="out_of_files",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="disk_hung",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="disk_hung",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="disk_errors",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="disk_errors",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="disk_slow",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="disk_slow",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="clock_skew",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="clock_skew",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="removed",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="removed",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="joining",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="joining",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="rejoining",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="rejoining",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="old_release",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="old_release",node="3"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="old_release",node="0"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="old_release",node="0"}', values: _x120 1}
      - {series: 'bourse_cluster_problem{instance="bad",kind="other_definitions",node="0"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="other_definitions",node="0"}', values: _x120 1}
    alert_rule_test:
      - alertname: BourseNoMajority
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: no_majority, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 has no quorum, so its publishes and acks are blocked."
              description: "Start the missing members, or repair the network."
      - alertname: BourseClusterAtRisk
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: at_risk, node: "0", severity: critical}
            exp_annotations:
              summary: "One more failure stops the cluster."
              description: "Bring back the members that are not up, and stop no other. bourse cluster names them."
      - alertname: BourseMemberIsUnreachable
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: unreachable, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 does not respond."
              description: "Check its process, its name in DNS and the network."
      - alertname: BourseLinkIsBroken
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: broken_link, node: "3", from: "1", severity: warning}
            exp_annotations:
              summary: "The link from node 1 to node 3 is broken."
              description: "A third node relays their traffic, and bourse cluster names it. Check the firewalls, routes and MTU between the two."
      - alertname: BourseCertificateIsUnusable
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: certificate, node: "3", severity: critical}
            exp_annotations:
              summary: "A certificate or a secret of node 3 does not work."
              description: "bourse cluster says what is wrong with it."
      - alertname: BourseOtherCluster
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: other_cluster, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 belongs to another cluster."
              description: "Compare Config.Cluster and the volumes of the nodes. bourse cluster has the details."
      - alertname: BourseOtherMembers
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: other_members, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 has a different member list than its peers."
              description: "Give all nodes the same Config.Members."
      - alertname: BourseDuplicateNode
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: duplicate_node, node: "3", severity: critical}
            exp_annotations:
              summary: "Two processes run as node 3."
              description: "Stop the copy, or give it its own NodeID and directory."
      - alertname: BourseMemberHasStaleData
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: stale_data, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 has stale or corrupt data, and cannot rejoin automatically."
              description: "bourse cluster names the remedy."
      - alertname: BourseMemberDiskFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: disk_full, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 has no disk space for new messages."
              description: "Enlarge its volume, or consume or purge the backlog."
      - alertname: BourseNodeWasRemoved
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: removed, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 was removed from its cluster, and serves no calls."
              description: "Stop its process. To add the machine again, start it with an empty directory."
      - alertname: BourseNodeCannotJoin
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: joining, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 has not formed or joined a cluster, and serves no calls."
              description: "Check Config.Join and Config.Expect. bourse cluster says what the node waits for."
      - alertname: BourseMemberIsRejoining
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: rejoining, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 has lost its data, and has not rejoined yet."
              description: "It needs a majority of the other members. bourse cluster says what it waits for."
      - alertname: BourseMemberIsOutOfFiles
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: out_of_files, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 cannot open or create files."
              description: "Free file descriptors or inodes. bourse cluster shows the error."
      - alertname: BourseMemberDiskHangs
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: disk_hung, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 has a disk that hangs."
              description: "Check its volume, and restart it. bourse cluster shows the cause."
      - alertname: BourseMemberCannotReadItsDisk
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: disk_errors, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 cannot read its data, or some of it."
              description: "Check its volume. bourse cluster shows the error."
      - alertname: BourseMemberDiskIsSlow
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: disk_slow, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 has a disk that is much slower than those of the others."
              description: "Check its volume, and what else uses it."
      - alertname: BourseMemberClockIsWrong
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: clock_skew, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 has a clock that differs from the time of the cluster."
              description: "Synchronize the clock."
      - alertname: BourseMemberRunsOldRelease
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: old_release, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 lacks features that the other members have."
              description: "Finish the upgrade, and restart the nodes without HoldFeatures."
          - exp_labels: {instance: bad, kind: old_release, node: "0", severity: warning}
            exp_annotations:
              summary: "The cluster holds the features of its new release back."
              description: "Finish the upgrade, and restart the nodes without HoldFeatures."
      - alertname: BourseDefinitionsDiffer
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: other_definitions, node: "0", severity: warning}
            exp_annotations:
              summary: "The nodes have different definitions files, so users and policies depend on the node."
              description: "Give all nodes the same file. bourse cluster shows their digests."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_member_up{instance="bad",node="3"}', values: 0x120}
      - {series: 'bourse_cluster_member_up{instance="good",node="3"}', values: 1x110 0x9}
      - {series: 'bourse_cluster_member_disk_available_bytes{instance="bad",node="3"}', values: 2000-10x120}
      - {series: 'bourse_cluster_member_disk_available_bytes{instance="good",node="3"}', values: 2000-1x120}
    alert_rule_test:
      - alertname: BourseMemberIsNotUp
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 has not been up for 15 minutes."
              description: "bourse cluster shows its state and its lag."
      - alertname: BourseMemberDiskFillsUp
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, node: "3", severity: warning}
            exp_annotations:
              summary: "At the current rate, the disk of node 3 will be full within four hours."
              description: "Look for a queue with a growing backlog."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_member_changing{instance="bad",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_member_changing{instance="good",node="3"}', values: 0x110 1x9}
      - {series: 'bourse_cluster_voters{instance="bad"}', values: 4x120}
      - {series: 'bourse_cluster_voters_wanted{instance="bad"}', values: 5x120}
      - {series: 'bourse_cluster_voters{instance="good"}', values: 5x120}
      - {series: 'bourse_cluster_voters_wanted{instance="good"}', values: 3x120}
    alert_rule_test:
      - alertname: BourseMemberChangeIsStuck
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 has been joining or leaving for an hour."
              description: "bourse cluster shows the progress, and what the change waits for."
      - alertname: BourseVotersAreMissing
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: "The cluster has fewer voters than it should have."
              description: "Start more nodes, or lower the number with bourse cluster voters."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_stopped_queues{instance="bad"}', values: 4x120}
      - {series: 'bourse_cluster_stopped_queues{instance="good"}', values: 0x120}
      - {series: 'bourse_cluster_problem{instance="bad",kind="no_majority",node="0"}', values: 1x120}
      - {series: 'bourse_cluster_moves_paused{instance="bad"}', values: 1x120}
      - {series: 'bourse_cluster_moves_paused{instance="good"}', values: 0x110 1x9}
    alert_rule_test:
      - alertname: BourseQueuesAreStopped
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: "4 queues take no calls, since too few of their replicas are up."
              description: "bourse cluster names the queues, and the nodes to start."
      - alertname: BourseNoMajority
        eval_time: 2h
        exp_alerts: []
      - alertname: BourseMovesArePaused
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: "Moves have been paused for an hour, so lost replicas are not rebuilt."
              description: "Resume them with bourse cluster moves resume."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_problem{instance="bad",kind="single_copy",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="single_copy",node="3"}', values: _x110 1x9}
      - {series: 'bourse_cluster_problem{instance="bad",kind="under_replicated",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="under_replicated",node="3"}', values: _x110 1x9}
      - {series: 'bourse_cluster_problem{instance="bad",kind="too_few_nodes",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="too_few_nodes",node="3"}', values: _x110 1x9}
      - {series: 'bourse_cluster_problem{instance="bad",kind="too_few_groups",node="0"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="too_few_groups",node="0"}', values: _x110 1x9}
      - {series: 'bourse_cluster_problem{instance="bad",kind="newcomer_waits",node="3"}', values: 1x120}
      - {series: 'bourse_cluster_problem{instance="good",kind="newcomer_waits",node="3"}', values: _x110 1x9}
    alert_rule_test:
      - alertname: BourseSingleCopy
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: single_copy, node: "3", severity: critical}
            exp_annotations:
              summary: "Node 3 confirms messages on its own disk alone."
              description: "Start the other nodes with empty directories. Until they vote, the loss of that disk loses confirmed messages."
      - alertname: BourseQueuesAreUnderReplicated
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: under_replicated, node: "3", severity: critical}
            exp_annotations:
              summary: "Some queues lack a replica, so one more failure stops them."
              description: "bourse cluster names the queues, and the node to start or replace."
      - alertname: BourseTooFewNodes
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: too_few_nodes, node: "3", severity: warning}
            exp_annotations:
              summary: "Some queues want more replicas than the cluster has nodes."
              description: "Add nodes, or lower the number of replicas. bourse cluster names the queue."
      - alertname: BourseTooFewGroups
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: too_few_groups, node: "0", severity: warning}
            exp_annotations:
              summary: "Queues share too few Raft groups to use all nodes."
              description: "Nothing is at risk. bourse cluster says how to spread them."
      - alertname: BourseNewcomerWaits
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, kind: newcomer_waits, node: "3", severity: warning}
            exp_annotations:
              summary: "Node 3 is new, and is not ready until it has taken over a vote or replicas."
              description: "Rolling updates wait for it. bourse cluster says what it waits for."
  # A rolling restart lasts for 20 minutes, and some queue always lacks a replica.
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_problem{kind="under_replicated",node="1"}', values: 1x3 stale}
      - {series: 'bourse_cluster_problem{kind="under_replicated",node="2"}', values: _x4 1x3 stale}
      - {series: 'bourse_cluster_problem{kind="under_replicated",node="3"}', values: _x8 1x3 stale}
      - {series: 'bourse_cluster_problem{kind="under_replicated",node="4"}', values: _x12 1x3 stale}
      - {series: 'bourse_cluster_problem{kind="under_replicated",node="5"}', values: _x16 1x3 stale}
    alert_rule_test:
      - {alertname: BourseQueuesAreUnderReplicated, eval_time: 19m, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'bourse_outbox_oldest_age_seconds{instance="bad",table="jobs"}', values: 0+60x10}
      - {series: 'bourse_outbox_oldest_age_seconds{instance="good",table="jobs"}', values: 5x10}
      - {series: 'bourse_outbox_up{instance="bad",table="jobs"}', values: 0x10}
      - {series: 'bourse_outbox_up{instance="good",table="jobs"}', values: 1x8 0x1}
    alert_rule_test:
      - alertname: BourseOutboxIsBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, table: jobs, severity: critical}
            exp_annotations:
              summary: "Jobs wait in the outbox table jobs."
              description: "If rows are held, their column reason says why. Otherwise check that an instance runs the relay, and read its log."
      - alertname: BourseOutboxIsUnreadable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, table: jobs, severity: warning}
            exp_annotations:
              summary: "The outbox table jobs cannot be read."
              description: "Check the database, the pool of connections, and that the tables exist."
  - interval: 1m
    input_series:
      - {series: 'bourse_flows_needing_attention{instance="bad",reason="replay"}', values: 2x120}
      - {series: 'bourse_flows_needing_attention{instance="bad",reason="compensation"}', values: 1x120}
      - {series: 'bourse_flows_needing_attention{instance="good",reason="retry"}', values: 0x110 1x9}
      - {series: 'bourse_flows_needing_attention{instance="good",reason="compensation"}', values: 0x120}
    alert_rule_test:
      - alertname: BourseFlowsNeedAttention
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, reason: replay, severity: warning}
            exp_annotations:
              summary: "Flows wait for a replay."
              description: "bourse flows -attention lists them. Retry them, skip their dead steps, or cancel them."
      - alertname: BourseFlowIsNotUndone
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: bad, reason: compensation, severity: critical}
            exp_annotations:
              summary: "OnFailure of a flow is dead or was removed, so its work is not undone."
              description: "bourse flows -attention names the flow. Replay the dead letter of OnFailure, or undo the work by hand."
  - interval: 1m
    input_series:
      - {series: 'bourse_cluster_problem{instance="a",kind="unreachable",node="123456789"}', values: "1x10"}
      - {series: 'bourse_cluster_member_info{instance="a",node="123456789",name="web-2"}', values: "1x10"}
    alert_rule_test:
      - alertname: BourseMemberIsUnreachable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: a, kind: unreachable, node: "123456789", severity: warning}
            exp_annotations:
              summary: "Node web-2 does not respond."
              description: "Check its process, its name in DNS and the network."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="jobs_failing"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="jobs_failing"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseJobsAreFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: jobs_failing, severity: critical}
            exp_annotations:
              summary: "Most jobs of q, or of one of its kinds, fail."
              description: "bourse stats has the error, and the web UI links to the jobs."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="unknown_kind"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="unknown_kind"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseKindIsUnknown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: unknown_kind, severity: warning}
            exp_annotations:
              summary: "No worker has a handler for some jobs in q."
              description: "bourse stats names the kind. Deploy its handler, or cancel the jobs."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="handler_stuck"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="handler_stuck"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseHandlerIsStuck
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: handler_stuck, severity: warning}
            exp_annotations:
              summary: "A handler of q still runs although its context has ended."
              description: "bourse stats names the worker, whose log has the stack. Restart it."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="crash_suspect"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="crash_suspect"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseJobIsSuspectedOfCrashes
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: crash_suspect, severity: warning}
            exp_annotations:
              summary: "A job in q was unacked in several crashes in a row."
              description: "bourse stats names the job. Fix its handler, or cancel it."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="worker_failing"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="worker_failing"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseWorkerIsFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: worker_failing, severity: warning}
            exp_annotations:
              summary: "A worker of q fails jobs that other workers complete."
              description: "bourse stats names the worker. Repair or stop it."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="group_blocked"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="group_blocked"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseGroupIsBlocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: group_blocked, severity: warning}
            exp_annotations:
              summary: "A message group in q waits behind a failing job."
              description: "bourse stats names the group and the job. Fix the cause and promote the job, or cancel it."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="job_returning"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="job_returning"}', values: 1x8 stale}
      - {series: 'bourse_job_problems{instance="explained",queue="q",reason="job_returning"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="explained",queue="q",reason="unknown_kind"}', values: 1x10}
    alert_rule_test:
      - alertname: BourseJobKeepsReturning
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: job_returning, severity: warning}
            exp_annotations:
              summary: "A job in q keeps coming back without a failure."
              description: "bourse stats names the job. Find the consumer that releases it, or cancel it."
  - interval: 1m
    input_series:
      - {series: 'bourse_job_problems{instance="bad",queue="q",reason="option_ignored"}', values: 1x10}
      - {series: 'bourse_job_problems{instance="good",queue="q",reason="option_ignored"}', values: 1x8 stale}
    alert_rule_test:
      - alertname: BourseOptionIsIgnored
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, queue: q, reason: option_ignored, severity: warning}
            exp_annotations:
              summary: "Jobs are enqueued to q with an option that has no effect there."
              description: "bourse stats names the option, and the setting that the queue lacks."
