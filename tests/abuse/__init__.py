"""
What somebody with a database role, a form or a page may try, and the tests that show that it fails.

20  an operation is enqueued again, with the same or another payload; two tenants use the same operation id
    tests/protocol/test_enqueue.py::test_the_same_key_with_another_hash_is_a_conflict_and_changes_nothing
    tests/protocol/test_enqueue.py::test_equal_operation_ids_of_two_tenants_are_two_operations
    tests/protocol/test_enqueue.py::test_sixteen_producers_of_one_key_make_one_row
21  injected SQL sets the context of a tenant
    tests/dashboard/people/test_access.py::test_a_forged_expired_or_copied_context_shows_no_rows_and_causes_no_error
22  a context used on another connection, too late, or forged
    tests/dashboard/people/test_access.py::test_a_context_copied_from_another_connection_shows_no_rows
    tests/dashboard/people/test_access.py::test_a_forged_expired_or_copied_context_shows_no_rows_and_causes_no_error
23  an earlier request leaves its context behind: on a persistent connection, in a pool, in a pooler
    tests/dashboard/people/test_access.py::test_the_context_of_a_request_does_not_apply_to_the_next_one
    tests/dashboard/processes/test_pooling.py::test_interleaved_requests_of_two_tenants_show_each_only_its_own_items
24  no context, or an empty one
    tests/dashboard/people/test_access.py::test_without_a_context_no_rows_are_visible
    tests/dashboard/people/test_access.py::test_a_forged_expired_or_copied_context_shows_no_rows_and_causes_no_error
25  a streamed answer is used after the end of its context
    tests/dashboard/people/test_access.py::test_a_view_cannot_return_a_streaming_answer
26  the pages' role writes, by a model or by SQL
    tests/dashboard/people/test_access.py::test_every_way_to_write_through_a_model_is_refused_in_plain_words
    tests/abuse/test_writes.py::test_each_role_can_write_only_the_listed_columns
    tests/abuse/test_writes.py::test_each_role_is_refused_dangerous_statements
27  an action with a stale fence, a double click, the back button, two people at once
    tests/operations/test_revoke.py::test_a_repeated_request_and_a_stale_page_change_nothing_more
    tests/operations/test_revoke.py::test_simultaneous_revokes_are_applied_once
28  an action on another tenant's item
    tests/operations/test_revoke.py::test_another_tenants_item_is_answered_like_a_missing_one
29  an action without a reason; an unknown item back to the queue without a reconcile
    tests/operations/test_revoke.py::test_a_reason_is_required_and_cannot_name_the_item
    tests/operations/test_revoke.py::test_the_guard_stops_the_role_of_operator_actions_from_changing_an_unknown_item
30  an edited entry of the audit log
    tests/features/audit/test_seals.py::test_an_altered_entry_is_named_with_its_seal
31  the log's tail cut, or rewritten to its length
    tests/features/audit/test_seals.py::test_only_a_published_checkpoint_shows_that_the_end_was_cut
    tests/features/audit/test_seals.py::test_a_published_checkpoint_shows_that_the_end_was_rewritten
32  a slow transaction commits its entry behind the cut of a seal
    tests/features/audit/test_seals.py::test_entries_of_a_slow_transaction_are_in_the_next_seal
33  the owner lifts the triggers
    tests/features/audit/test_seals.py::test_a_change_by_the_owner_without_triggers_is_found
    tests/db/guards/test_drift.py::test_a_changed_rule_is_named
34  temporary tables, another search path, functions and operators with the same names as ours
    tests/abuse/test_shadowing.py::test_a_context_with_another_key_does_not_count
    tests/abuse/test_shadowing.py::test_a_worker_cannot_forge_fence_lease_identity_or_history
    tests/abuse/test_shadowing.py::test_a_sweep_uses_the_true_job_type_and_the_true_clock
35  a plain view, a partition read by itself
    tests/abuse/test_catalog.py::test_nothing_in_the_catalog_bypasses_row_security
    tests/abuse/test_catalog.py::test_a_plain_view_would_have_shown_every_tenant_to_the_pages
36  a raw identifier in logs, pages, headers, addresses, messages, server activity, history or audit log
    tests/abuse/test_raw_identifiers.py::test_raw_identifiers_appear_only_in_their_own_columns
37  many guessed ids in the search box
    tests/operations/test_search.py::test_a_person_may_search_thirty_times_a_minute
38  two digests with the same beginning
    tests/operations/test_search.py::test_items_with_the_same_short_digest_are_listed
39  a digest key that is rotated only for some rows
    tests/operations/test_rotation.py::test_old_and_new_rows_are_found_while_a_rotation_is_half_done
    tests/operations/test_rotation.py::test_producers_can_enqueue_during_a_rotation
40  one SELECT fills the lock table or the disk, ends other sessions, or uses up the transaction ids
    tests/abuse/test_writes.py::test_each_role_is_refused_dangerous_statements
    tests/abuse/test_shared_resources.py::test_our_roles_can_call_only_listed_functions_of_the_server
    tests/abuse/test_shared_resources.py::test_ending_unknown_exports_takes_no_locks
    tests/abuse/test_shared_resources.py::test_a_role_cannot_fill_the_disk_with_temporary_files
41  a role takes every connection
    tests/abuse/test_shared_resources.py::test_one_role_cannot_use_up_the_connections_of_workers
"""
