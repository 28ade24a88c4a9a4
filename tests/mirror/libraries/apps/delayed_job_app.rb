# An application of delayed_job, whose command line ../adapter.py describes. Each of its workers is a process.
require "json"
require "logger"
require "net/http"
require "active_record"
require "active_job"
require "delayed_job_active_record"

URL, ROLE, BANK_URL, CONCURRENCY = ARGV
DATABASE = URI.decode_www_form(URI(URL).query).to_h.merge("adapter" => "postgresql", "database" => URI(URL).path[1..])
$stdout.sync = true

ActiveJob::Base.queue_adapter = :delayed_job
ActiveJob::Base.logger = Logger.new(nil)
Delayed::Worker.sleep_delay = 0.2
Delayed::Worker.destroy_failed_jobs = ENV.key?("DESTROYS_FAILED_JOBS")
# The contract moves jobs two days back, and expects no rerun.
Delayed::Worker.max_run_time = 1.week unless ENV.key?("DEFAULT_RUN_TIME")

class RememberId < Delayed::Plugin
  callbacks { |lifecycle| lifecycle.before(:invoke_job) { |job| $job_id = job.id } }
end
Delayed::Worker.plugins << RememberId

module Bank
  def self.pay(payload)
    url = URI("#{BANK_URL}/#{$job_id}")
    answer = Net::HTTP.start(url.host, url.port, nil, read_timeout: nil) { |http| http.post(url.path, payload.to_json) }
    raise answer.body unless answer.is_a?(Net::HTTPSuccess)
  end
end

Pay = Struct.new(:payload, :max_attempts) do
  def perform = Bank.pay(payload)
  def reschedule_at(now, _attempts) = now + 12.hours
  def max_run_time = payload["timeout"]
end

module Shop
  class PayJob < ActiveJob::Base
    def perform(payload) = Bank.pay(payload)
  end

  class Till
    def pay(payload) = Bank.pay(payload)
  end
end

module Client
  def self.install
    template = Gem.find_files("generators/delayed_job/templates/migration.rb").first
    eval(File.read(template).sub("<%= migration_version %>", "[6.1]"), TOPLEVEL_BINDING)
    ActiveRecord::Migration.suppress_messages { CreateDelayedJobs.migrate(:up) }
    nil
  end

  def self.enqueue(payload, attempts, wait)
    Delayed::Job.enqueue(Pay.new(payload, attempts), run_at: Time.now + wait).id
  end

  def self.active_job(payload) = Shop::PayJob.perform_later(payload).provider_job_id
  def self.instance_call(payload) = Shop::Till.new.delay.pay(payload).id
  def self.module_call(payload) = Bank.delay.pay(payload).id
end

ActiveRecord::Base.establish_connection(DATABASE)
if ROLE == "client"
  $stdin.each_line { |line| puts Client.public_send(*JSON.parse(line)).to_json }
else
  Delayed::Job.first # loads Active Record once for all workers
  Delayed::Worker.before_fork
  CONCURRENCY.to_i.times { fork { Delayed::Worker.new(quiet: false).start } }
  trap("TERM") { puts "stopping" }
  exit Process.waitall.all? { |_, status| status.success? }
end
