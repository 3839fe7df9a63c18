# Sidekiq's job, and as a script its producer. It follows the conventions of common.py. Sidekiq reads REDIS_URL itself.
require "sidekiq"

Redis.silence_deprecations = true     # of calls in Sidekiq 6.4
Redis.sadd_returns_boolean = true
Sidekiq.logger.level = Logger::WARN
Sidekiq.redis = {network_timeout: 60}
Sidekiq.options[:poll_interval_average] = 1

def record(journal, job)
  File.write(File.join(ENV.fetch("JOURNALS"), journal), "#{job}\n", mode: "a")
end

class Job
  include Sidekiq::Worker

  # Sidekiq stores no results, so the job does that itself.
  def perform(name)
    record("ran", name)
    Sidekiq.redis { |redis| redis.set("result:#{name}", name.upcase, ex: 600) }
  end
end

def fetch_result(name)
  sleep 0.01 until (result = Sidekiq.redis { |redis| redis.get("result:#{name}") })
  result
end

def produce
  $stdin.each_line do |line|
    line.split.each do |name|
      name.start_with?("scheduled-") ? Job.perform_in(1, name) : Job.perform_async(name)
      record("acknowledged", name)
    end
    next unless ENV.key?("CHECK_RESULTS")

    line.split.each do |name|
      raise "wrong result of #{name}" unless fetch_result(name) == name.upcase

      record("returned", name)
    end
  end
end

produce if $PROGRAM_NAME == __FILE__
