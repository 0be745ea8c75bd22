package com.diwan.spring;

import java.lang.reflect.Field;
import java.util.function.Consumer;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.core.task.TaskDecorator;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.util.ReflectionUtils;

/** Makes the task executors among the beans pass the mark on, in addition to what their own decorators do. */
final class TaskExecutorMarks implements BeanPostProcessor, PriorityOrdered {
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        if (bean instanceof ThreadPoolTaskExecutor) {
            decorate(bean, ThreadPoolTaskExecutor.class, ((ThreadPoolTaskExecutor) bean)::setTaskDecorator);
        } else if (bean instanceof SimpleAsyncTaskExecutor) {
            decorate(bean, SimpleAsyncTaskExecutor.class, ((SimpleAsyncTaskExecutor) bean)::setTaskDecorator);
        }
        return bean;
    }

    private static void decorate(Object executor, Class<?> type, Consumer<TaskDecorator> setDecorator) {
        // Spring has no getter for the decorator.
        Field field = ReflectionUtils.findField(type, "taskDecorator", TaskDecorator.class);
        if (field == null) {
            return;
        }
        ReflectionUtils.makeAccessible(field);
        TaskDecorator own = (TaskDecorator) ReflectionUtils.getField(field, executor);

        setDecorator.accept(task -> {
            Runnable decorated = own == null ? task : own.decorate(task);
            return Lane.current() == null ? decorated : Lane.wrap(decorated);
        });
    }
}
