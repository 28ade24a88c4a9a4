"""Lists the database objects of the first release (data format 1). An upgrade treats any other object as the user's."""
# ruff: noqa: SIM905 - as lists of strings, these would fill pages

TABLES = """
action_token adoption audit_entry audit_leaf audit_publication audit_seal audit_text audit_unsealed auth_group
auth_group_permissions auth_permission auth_user auth_user_groups auth_user_user_permissions context_key
django_content_type django_migrations django_session enqueue_conflict former_digest installed intake_delivery
intake_rejected job_type lossless_failover membership notice notice_channel outbox payload payload_check
personal_token producer_token reconcile_run replacement second_person_request team_member tenant tenant_key tombstone
verb_right work_event work_item worker_scope
""".split()

TRIGGERS = """
append_only await_seal enter_administration guard identify identify_member never_again never_removed never_truncated
only_buried record_changed record_enqueued
""".split()

POLICIES = """
accounts_all actions_all actions_decide actions_enqueue actions_link actions_own actions_read keeping_all
keeping_append keeping_bury keeping_read keeping_remove keeping_retire keeping_sweep owner_all owner_append owner_read
owner_redigest reconciler_read reconciling_all reconciling_decide reconciling_read web_by_context web_by_entry
web_by_right web_own web_read worker_all worker_enqueue worker_read worker_write
""".split()

FUNCTIONS = """
abandon add_membership add_producer add_tenant add_to_team allow_worker approve ask asked_by asked_sample await_seal
barred_everywhere bars_from_deciding begin_export carry_out check cleared_by_answer close_action close_hold
close_notice confirm_lossless context_parts context_sees_all context_tenants context_user count_delivery decide
digests_of end_export enqueue enqueue_many enter enter_administration enter_answer entered_in_a_minute entry_leaf
fence_base foreign_types forget_deliveries give_right guard held_types hold hold_first_runs hold_job_type identify
identify_member inclusion_paths input_may_have_acted input_refusal item_digest keep_answer keep_channels keep_payload
keep_publication keep_verdict keyed_digest land_check land_verdict length_prefixed may_be_lost may_have_acted
may_somewhere merkle_level merkle_root names_the_item never_again not_theirs note note_conflict note_rejected note_run
nothing_lost notice_channels offers only_buried open_action open_check open_export open_notice open_request open_run
outcomes_late outcomes_told outcomes_untold outcomes_waiting paths_in person_may producer_of producers
propose_lossless put_in_place put_job_type reconcile record_changed record_enqueued redigest redrive reference_digest
refusal refuse_removal reject reject_intake release_hold remove_from_team remove_membership replace replacement_fault
retire retire_tenant_key reveal revealed revealed_payload revoke revoke_producer rotate_tenant_key safe_timelines
same_person schedule_checks schedule_reconciles seal seal_numbered seal_status sealed_field sealed_up_to search
second_person_refusal settles_at stalled_sample standing_refusal still_may sweep take_check take_in take_outcomes
take_right take_run takes_two tenants_open_to timeline tombstone_of unmask verb_may verdict verdict_fault
waiting_sample waiting_work withdraw_lossless withdraw_worker worker_is_scoped worker_may worker_tenants
""".split()
